package tracker

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

	"github.com/heliosdb/helios/wal"
)

// This file tells a developer why a tracker does not help. No route depends on it.

// A Status says whether a tracker helps a driver. It converts to helios.TrackerStatus, which describes the fields.
type Status struct {
	State   string `json:"state"`
	Address string `json:"address,omitempty"`
	Reason  string `json:"reason,omitempty"`
	Remedy  string `json:"remedy,omitempty"`
}

// The values of Status.State. They are labels of a metric, and docs/driver/tracker.md lists them.
const (
	StateOK           = "ok"
	StateIdle         = "idle"
	StateUnreachable  = "unreachable"
	StateTLS          = "tls"
	StateToken        = "token"
	StateNoSource     = "no_source"
	StateNotReady     = "not_ready"
	StateLate         = "late"
	StateOtherCluster = "other_cluster"
	StateUnknownCode  = "unknown_code"
	StateNoWAL        = "no_wal"
)

// NoSourceHeader is in the answer 503 of a tracker that gets no WAL. A driver quotes no text of an answer, because a false tracker
// may repeat the token.
const NoSourceHeader = "Helios-No-Source"

// A trouble is the reason why one tracker does not help. Its text completes a sentence about the tracker.
type trouble struct{ state, text, remedy string }

func (t *trouble) Error() string { return t.text }

func (t *trouble) at(address string) Status {
	return Status{State: t.state, Address: address, Reason: "the tracker at " + address + " " + t.text, Remedy: t.remedy}
}

const (
	checkAddress = "start it, or correct its address in the connection string"
	checkSource  = "list all servers of this cluster in its --source"
)

var (
	errLate = &trouble{
		StateLate, "has not decoded the last commits in time",
		"check that its --source has the primary, that its machine has idle time, and that synchronous_commit is not off",
	}
	errOtherCluster = &trouble{StateOtherCluster, "follows another cluster, or a copy of this one", checkSource}
	errNoTracker    = &trouble{StateUnreachable, "does not answer like a tracker", checkAddress}
)

// misfit returns why reads on a timeline of a cluster cannot use c; nil if they can.
func (c *Positions) misfit(system uint64, timeline wal.Timeline) *trouble {
	switch {
	case c.SystemID != system || c.timedOutAt.Load() == distrusted:
		return errOtherCluster
	case c.Timeline != timeline:
		return &trouble{StateLate, fmt.Sprintf("is on timeline %s, and the cluster on %s", c.Timeline, timeline), checkSource}
	case c.isLate():
		return errLate
	default:
		return nil
	}
}

// refusal returns the trouble of an answer that is no stream.
func refusal(answer *http.Response, hasToken bool) *trouble {
	switch code := answer.StatusCode; {
	case code == http.StatusUnauthorized && !hasToken:
		return &trouble{StateToken, "needs a token", "set companion_token_file to a copy of its token file"}
	case code == http.StatusUnauthorized, code == http.StatusForbidden:
		return &trouble{StateToken, "refuses the token", "copy its token into the file that companion_token_file names"}
	case code == http.StatusBadRequest: // how net/http answers plain text on a port with TLS (conn.serve in server.go)
		return &trouble{StateTLS, "needs TLS", "set companion_sslrootcert to the certificate of its authority, and leave out companion_sslmode"}
	case code == http.StatusServiceUnavailable && answer.Header.Get(NoSourceHeader) != "":
		return &trouble{StateNoSource, "gets no WAL from the primary", "see the reason in its log"}
	case code == http.StatusServiceUnavailable:
		return &trouble{StateNotReady, "is not ready yet", "wait: after its start, it needs up to 15 s of writes"}
	default:
		return &trouble{StateUnreachable, fmt.Sprintf("has answered %d %s", code, http.StatusText(code)), checkAddress}
	}
}

// troubleOf explains the error that has ended a connection, or the attempt to make one.
func troubleOf(err error) *trouble {
	text, _, _ := strings.Cut(err.Error(), "\n") // each TLS setting has a line
	if t, ok := errors.AsType[*trouble](err); ok {
		return t
	}
	if _, plain := errors.AsType[tls.RecordHeaderError](err); plain {
		return &trouble{StateTLS, "has no TLS", "start it with --tls_cert and --tls_key, or set companion_sslmode=disable"}
	}
	switch {
	case IsAboutCertificate(err):
		return &trouble{StateTLS, "has a certificate that the driver refuses: " + text, "set companion_sslrootcert to its authority, and use a host name of the certificate"}
	case isTLSAlert(err):
		return &trouble{StateTLS, "refuses the driver: " + text, "set companion_sslcert and companion_sslkey to a certificate of its --tls_client_ca"}
	default:
		return &trouble{StateUnreachable, "does not answer: " + text, checkAddress}
	}
}

// IsAboutCertificate reports whether a handshake has failed because the peer's certificate is not trusted. With
// sslmode=verify-ca, pgx returns the errors of x509 directly (configTLS in pgconn).
func IsAboutCertificate(err error) bool {
	_, refused := errors.AsType[*tls.CertificateVerificationError](err)
	_, unknown := errors.AsType[x509.UnknownAuthorityError](err)
	_, invalid := errors.AsType[x509.CertificateInvalidError](err)
	return refused || unknown || invalid
}

// isTLSAlert reports whether the peer has ended the connection with an alert (readRecordOrCCS in crypto/tls).
func isTLSAlert(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error"
}
