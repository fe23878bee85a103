package heliosotel_test

import (
	"context"
	"fmt"

	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliosotel"
	"github.com/heliosdb/helios/internal/bench/pgcanned"
)

// The last two options connect to a cluster in memory. A program does not need them, and gives its
// provider an exporter instead of a recorder.
func ExampleInstrument() {
	recorder := tracetest.NewSpanRecorder()
	provider := sdk.NewTracerProvider(sdk.WithSpanProcessor(recorder))
	cluster := pgcanned.NewCluster(1)

	db, err := helios.Open("helios://app@n1/shop?sslmode=disable",
		heliosotel.Instrument(heliosotel.WithTracerProvider(provider)),
		helios.WithDialFunc(cluster.Dial), helios.WithLookupFunc(cluster.Lookup))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer db.Close()

	ctx, request := provider.Tracer("shop").Start(context.Background(), "GET /users")
	var name string
	if err := db.QueryRowContext(ctx, "SELECT name FROM users WHERE id = $1", 1).Scan(&name); err != nil {
		fmt.Println(err)
		return
	}
	request.End()

	for _, span := range recorder.Ended() {
		fmt.Println(span.Name())
		for _, a := range span.Attributes() {
			if a.Key == "helios.node" || a.Key == "helios.attempts" || a.Key == "db.query.text" {
				fmt.Printf("  %s: %v\n", a.Key, a.Value.AsInterface())
			}
		}
	}
	// Output:
	// SELECT users
	//   helios.attempts: 1
	//   helios.node: n1:5432
	//   db.query.text: SELECT name FROM users WHERE id = $1
	// GET /users
}
