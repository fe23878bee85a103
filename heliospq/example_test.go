package heliospq_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"log/slog"

	"github.com/lib/pq"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospq"
)

// Only the name of the driver and the hosts differ from a program for lib/pq.
func Example() {
	db, err := sql.Open("helios-pq", "postgres://app@db1,db2,db3/shop")
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	_, err = db.ExecContext(context.Background(), "INSERT INTO users (name, tags) VALUES ($1, $2)", "ada", pq.Array([]string{"new"}))
	if refused, ok := err.(*pq.Error); ok && refused.Code == "23505" { //nolint:errorlint // the error is not wrapped
		fmt.Println("the name is taken:", refused.Constraint)
	}
}

// The connection string may have keys of lib/pq and of helios. Open checks it, and does not connect.
func ExampleOpen() {
	db, err := heliospq.Open("host=db1,db2 dbname=shop binary_parameters=yes catch_up=20ms", helios.WithLogger(slog.Default()))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	_, err = heliospq.Open("host=db1,db2,db3 port=5432,5433")
	fmt.Println(err)
	// Output:
	// helios: dsn: pq: could not match 2 port numbers to 3 hosts
}
