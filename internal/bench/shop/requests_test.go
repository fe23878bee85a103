package shop

import (
	"database/sql"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The figure "0 stale reads" means something only if each check can fail.
func TestEachReadNoticesAMissingWrite(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	pgtest.OK(t, Prepare(ctx, c, time.Hour))
	var clients [2]Client
	var ports [2]int
	for i, n := range c.Nodes {
		db, err := sql.Open("pgx", n.DSN())
		pgtest.OK(t, err)
		t.Cleanup(func() { pgtest.OK(t, db.Close()) })
		clients[i] = DB{db}
		ports[i], err = pgtest.Value[int](ctx, n, "SELECT inet_server_port()")
		pgtest.OK(t, err)
	}
	// Product 50 is in the category that the request category reads for product 50.
	const item = 50
	r := newRun(Load{}, clients[0], ports[0])
	for i, tt := range []struct {
		name        string
		write, read step
		otherUser   bool
	}{
		{"cart", (*visit).addToCart, (*visit).showCart, false},
		{"account", (*visit).move, (*visit).account, false},
		{"history", (*visit).track, (*visit).history, false},
		{"orders", (*visit).checkOut, (*visit).orders, false},
		{"product", (*visit).checkOut, (*visit).product, true},
		{"category", (*visit).checkOut, (*visit).category, true},
		{"search", (*visit).checkOut, (*visit).search, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			u := r.users[i]
			pgtest.OK(t, tt.write(&visit{user: u, client: clients[0], item: item}, ctx))
			if tt.otherUser {
				u = r.users[users-1]
			}
			for node, client := range clients {
				v := visit{user: u, client: client, item: item}
				pgtest.OK(t, tt.read(&v, ctx))
				if want := node > 0; v.stale != want || v.port != ports[node] {
					t.Errorf("on n%d: stale = %t, port = %d; want %t, %d", node+1, v.stale, v.port, want, ports[node])
				}
			}
		})
	}
}
