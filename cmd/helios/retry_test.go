package main

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/client"
)

func TestOrdersAreRepeatedOnlyWhileThatIsSafe(t *testing.T) {
	tier.Quick(t)
	const timeout = 5 * time.Second
	for name, tt := range map[string]struct {
		err                        error
		order, restart, parameters time.Duration // until each gives up
	}{
		"no leader":    {&api.Error{Code: api.CodeNoLeader}, timeout, timeout, timeout},
		"leader lost":  {&api.Error{Code: api.CodeTimeout}, 0, timeout, orderPatience},
		"no answer":    {client.ErrUnanswered, 0, timeout, orderPatience},
		"refused":      {&api.Error{Code: api.CodeBadRequest}, 0, 0, 0},
		"no companion": {client.ErrAway, 0, 0, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &companion{timeout: timeout}
			fail := func() (*api.Done, error) { return nil, tt.err }
			expect := func(what string, want time.Duration, send func() error) {
				began := time.Now()
				if err := send(); !errors.Is(err, tt.err) || time.Since(began) != want {
					t.Errorf("%s: %s = %v after %v, want %v after %v", name, what, err, time.Since(began), tt.err, want)
				}
			}
			expect("sendOrder", tt.order, func() error { return c.sendOrder(t.Context(), io.Discard, fail) })
			expect("repeatOrder", tt.parameters, func() error { return c.repeatOrder(t.Context(), io.Discard, fail) })
			expect("give", tt.restart, func() error {
				_, err := (&restartRun{companion: c}).give(t.Context(), fail)
				return err
			})
		})
	}
}
