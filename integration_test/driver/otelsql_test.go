package driver_test

import (
	"maps"
	"testing"

	"github.com/XSAM/otelsql"
	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliosotel"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/bench/pgcanned"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// Below otelsql, the spans of heliosotel are children of otelsql's spans for the same statement.
func TestSpansHaveThoseOfOtelsqlAsParents(t *testing.T) {
	tier.CI(t)
	cluster, spans := pgcanned.NewCluster(1), tracetest.NewSpanRecorder()
	provider := trace.NewTracerProvider(trace.WithSpanProcessor(spans))
	cfg, err := helios.ParseDSN("helios://app@n1/shop?sslmode=disable")
	pgtest.OK(t, err)
	connector, err := helios.NewConnector(cfg, heliosotel.Instrument(heliosotel.WithTracerProvider(provider)),
		helios.WithDialFunc(cluster.Dial), helios.WithLookupFunc(cluster.Lookup))
	pgtest.OK(t, err)
	db := otelsql.OpenDB(connector, otelsql.WithTracerProvider(provider))
	defer db.Close()

	harness.Exec(t, t.Context(), db, "UPDATE users SET name = $1 WHERE id = $2", "Ada", 1)
	harness.Value[string](t, t.Context(), db, "SELECT name FROM users WHERE id = $1", 1)
	names, parents := map[string]string{}, map[string]string{}
	for _, span := range spans.Ended() {
		names[span.SpanContext().SpanID().String()] = span.Name()
	}
	for _, span := range spans.Ended() {
		if span.InstrumentationScope().Name == "github.com/heliosdb/helios/heliosotel" {
			parents[span.Name()] = names[span.Parent().SpanID().String()]
		}
	}
	if want := map[string]string{"UPDATE users": "sql.conn.exec", "SELECT users": "sql.conn.query"}; !maps.Equal(parents, want) {
		t.Errorf("parents = %v, want %v", parents, want)
	}
	if _, err := helios.ClusterOf(db); err != nil {
		t.Errorf("ClusterOf = %v", err)
	}
}
