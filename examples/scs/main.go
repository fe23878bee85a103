// Command scs keeps the sessions of web users in the database, with scs and its postgresstore.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"os"

	"github.com/alexedwards/scs/postgresstore"
	"github.com/alexedwards/scs/v2"

	"github.com/heliosdb/helios"
)

const schema = `CREATE TABLE IF NOT EXISTS sessions (token text PRIMARY KEY, data bytea NOT NULL, expiry timestamptz NOT NULL)`

func main() {
	// Two handles stand for two processes of a service. The user logs in at one of them, and the
	// other one answers the next request.
	first, second := open(), open()
	defer first.Close()
	defer second.Close()
	if _, err := first.ExecContext(context.Background(), schema); err != nil {
		log.Fatal(err)
	}
	login, visit := serve(first), serve(second)
	defer login.Close()
	defer visit.Close()

	jar, err := cookiejar.New(nil)
	if err != nil {
		log.Fatal(err)
	}
	browser := http.Client{Jar: jar}
	response, err := browser.PostForm(login.URL+"/login", url.Values{"user": {"Ada"}})
	if err != nil {
		log.Fatal(err)
	}
	response.Body.Close()
	if response, err = browser.Get(visit.URL); err != nil {
		log.Fatal(err)
	}
	defer response.Body.Close()
	greeting, err := io.ReadAll(response.Body)
	if err != nil || string(greeting) != "Hello Ada" {
		log.Fatalf("the read missed the login: %q, %v", greeting, err)
	}
	fmt.Println(string(greeting))
}

// open returns a handle for the store. Its reads see all commits: the store passes no context, so
// helios does not know which user a read is for, nor what other processes have written for this user.
func open() *sql.DB {
	config, err := helios.ParseDSN(os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Panic(err)
	}
	config.Consistency = helios.Global // like consistency=global in the connection string
	connector, err := helios.NewConnector(config)
	if err != nil {
		log.Panic(err)
	}
	return sql.OpenDB(connector)
}

// serve starts one process of the service.
func serve(db *sql.DB) *httptest.Server {
	sessions := scs.New()
	sessions.Store = postgresstore.New(db)
	mux := http.NewServeMux()
	mux.HandleFunc("POST /login", func(_ http.ResponseWriter, r *http.Request) {
		sessions.Put(r.Context(), "user", r.FormValue("user"))
	})
	mux.HandleFunc("GET /", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "Hello ", sessions.GetString(r.Context(), "user"))
	})
	return httptest.NewServer(sessions.LoadAndSave(mux))
}
