package main

import (
	"context"
	"errors"
	"time"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/client"
)

// retryInterval is the pause before a request is repeated.
const retryInterval = 100 * time.Millisecond

// repeat sends a request, and sends it again while the function again accepts its error, until the
// limit has passed or ctx ends. It returns the last result.
func repeat[Answer any](ctx context.Context, limit time.Duration, again func(error) bool, send func() (Answer, error)) (Answer, error) {
	for began := time.Now(); ; {
		answer, err := send()
		if !again(err) || time.Since(began) >= limit || wait.For(ctx, retryInterval) != nil {
			return answer, err
		}
	}
}

// lacksLeader reports whether there was no leader. Any order may be repeated then, because it was not carried out.
func lacksLeader(err error) bool { return errors.Is(err, &api.Error{Code: api.CodeNoLeader}) }

// isUnsettled reports whether a companion was reached, but has given no final answer. The order may have
// been carried out, so only one that has its effect once may be repeated.
func isUnsettled(err error) bool {
	refusal, ok := errors.AsType[*api.Error](err)
	return (ok && isTemporary(refusal.Code)) || errors.Is(err, client.ErrUnanswered)
}

// mayPass is like isUnsettled, for the time of an upgrade, in which all companions may be starting again.
func mayPass(err error) bool { return isUnsettled(err) || errors.Is(err, client.ErrAway) }
