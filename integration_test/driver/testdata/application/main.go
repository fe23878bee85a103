// Command application is a minimal program with helios: it executes one query.
package main

import (
	"database/sql"
	"fmt"
	"log"
	"os"

	_ "github.com/heliosdb/helios"
)

func main() {
	db, err := sql.Open("helios", os.Getenv("DSN"))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	var answer int
	if err := db.QueryRow("SELECT 40 + $1::int", 2).Scan(&answer); err != nil {
		log.Fatal(err)
	}
	fmt.Println(answer)
}
