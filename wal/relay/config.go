package relay

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/pgfiles"
	"github.com/heliosdb/helios/wal"
)

// A Config configures a [Relay]. Zero times and sizes mean the values of DefaultConfig.
type Config struct {
	// Name is the relay's application_name at the source. To make commits wait for the
	// relay, list it in synchronous_standby_names there.
	Name string
	// NameAt returns the name to use in place of Name at the source with this [Address]. It may be nil.
	NameAt func(source string) string
	// Source lists the servers that WAL may come from. ParseSource describes which one is
	// used. SetSource changes the list later.
	Source []*pgconn.Config
	// SourceLater allows Source to be empty until SetSource is called, and WALDir to be created
	// later. The caller of SetSource then decides which server is the primary. If the relay streams
	// from the first server in the list, and this server is a primary, the relay does not look for
	// a better one.
	SourceLater bool

	BufferSize  int64 // wal_buffer_size: maximum bytes of WAL in memory
	BatchSize   int   // wal_batch_size: maximum bytes of WAL in one frame to another relay
	Compression bool  // enable_compression: ask a source that is a relay to compress where this saves time or traffic
	Zstd        Codec // compresses better than LZ4 on slow links, if both relays have one; nil for LZ4 only

	// WALDir is the pg_wal directory of a PostgreSQL server on this machine that is the
	// source or a subscriber. WAL older than the buffer is read from it. Empty for none.
	WALDir string
	// WALOwner is the application_name with which the server of WALDir subscribes. The relay does not
	// serve this server from WALDir, because the server would get its own files back and confirm WAL
	// that it does not have.
	WALOwner string
	// OmitFeedback, if set, says which parts of the hot standby feedback of WALOwner the relay does not pass on. The relay streams
	// without a slot, so PostgreSQL applies both to all tables (ProcessStandbyHSFeedbackMessage in walsender.c).
	OmitFeedback func() (xmin, catalogXmin bool)
	// SpoolDir is where the relay stores WAL on disk, up to Keep bytes. Empty for none.
	SpoolDir string
	Keep     int64 // wal_keep

	// Acknowledge determines which positions the relay reports to its source.
	Acknowledge Policy
	// Gate, if set, decides which positions are reported to the source. Acknowledge then only
	// proposes positions. Gate is called before each status update and must return quickly.
	// [Relay.Release] causes another call.
	//
	// Gate may lower the positions of Question.Confirmed. It may also confirm WAL that has only
	// arrived at the relay: a commit then waits for Gate and not for the disk of a standby. The
	// source itself has flushed that WAL.
	Gate func(Question) Confirmation
	// Slot is a physical replication slot at the source that retains WAL for the relay's
	// subscribers. Empty for none. The relay creates it if necessary, never streams from
	// it, and advances it to what all subscribers have flushed.
	Slot string
	// SlotLimit is how many bytes of WAL Slot may retain. Older WAL is released even if a
	// subscriber needs it.
	SlotLimit int64

	// TLS is the configuration for subscribers that ask for TLS; nil if the relay offers no TLS. If
	// it verifies client certificates, users that are not in Users log in with a certificate
	// instead of a password. The common name of the certificate must be the name of the user.
	TLS *tls.Config
	// RequireTLS refuses subscribers without TLS.
	RequireTLS bool
	// Users are the users that may subscribe, by name; NewVerifier makes a Verifier from a
	// password. Without users, clients on this machine may subscribe without a password, and
	// clients on other machines may not subscribe.
	Users map[string]Verifier
	// TrustAll lets clients on other machines subscribe without a password too, if there
	// are neither Users nor client certificates. Every client that reaches the relay can
	// then read all data of the cluster.
	TrustAll bool

	// Permit, if set, decides whether a subscriber may read WAL, and whether it may confirm WAL as
	// the standby with the given name. If Permit returns an error, the subscriber can only ask for
	// the status of the relay. cert is the verified certificate of the subscriber, or nil.
	// [Relay.Recheck] calls Permit again for connected subscribers.
	Permit func(cert *x509.Certificate, standby string) error
	// PermitBehind, if set, takes the place of Permit for the standbys whose positions a subscriber
	// passes on. The subscriber is then a relay, and cert is its certificate.
	PermitBehind func(cert *x509.Certificate, standby string) error

	SenderTimeout time.Duration // a subscriber that sends nothing for this time is disconnected (wal_sender_timeout)
	SourceTimeout time.Duration // the relay leaves a source that sends nothing for this time
	// LagProbe is how often the relay asks for the position of a subscriber that has not
	// applied everything. Negative for never.
	LagProbe time.Duration
	// ShutdownGrace is how long a source that shuts down may wait for missing confirmations. After this
	// time the relay disconnects, so that the source can stop.
	ShutdownGrace time.Duration
	// OrphanTimeout is how long subscribers stay connected while there is no source. After this time
	// the relay disconnects and refuses them. So a standby that also lists the primary in
	// primary_conninfo connects to the primary.
	OrphanTimeout time.Duration

	Log *slog.Logger // nil for slog.Default()
}

// A Question is the argument of Config.Gate. It describes the WAL whose positions may be reported
// to the source.
type Question struct {
	Source    string       // host and port of the source, as in Status
	Timeline  wal.Timeline // timeline of the WAL that has arrived
	Head      wal.LSN      // end of the WAL that has arrived
	Confirmed Confirmation // positions that Config.Acknowledge allows
}

// DefaultConfig returns the default configuration, which has no source.
func DefaultConfig() Config {
	return Config{
		Name: "helios_relay", BufferSize: DefaultBufferSize, BatchSize: 64 << 10, Compression: true, Keep: 16 << 30, SlotLimit: 32 << 30,
		SenderTimeout: time.Minute, SourceTimeout: 5 * time.Second, LagProbe: 20 * time.Millisecond,
		ShutdownGrace: 5 * time.Second, OrphanTimeout: 30 * time.Second,
	}
}

// withDefaults sets zero fields to their defaults.
func (c Config) withDefaults() Config {
	d := DefaultConfig()
	fill(&c.Name, d.Name)
	fill(&c.BufferSize, d.BufferSize)
	fill(&c.BatchSize, d.BatchSize)
	fill(&c.Keep, d.Keep)
	fill(&c.SlotLimit, d.SlotLimit)
	fill(&c.SenderTimeout, d.SenderTimeout)
	fill(&c.SourceTimeout, d.SourceTimeout)
	fill(&c.LagProbe, d.LagProbe)
	fill(&c.ShutdownGrace, d.ShutdownGrace)
	fill(&c.OrphanTimeout, d.OrphanTimeout)
	if c.Log == nil {
		c.Log = slog.Default()
	}
	return c
}

func fill[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

// check returns an error if the configuration is invalid.
func (c Config) check() error {
	switch {
	case len(c.Source) == 0 && !c.SourceLater:
		return errors.New("relay: no source: name the server to stream from")
	case c.BatchSize < pageSize || c.BatchSize > maxFrame:
		return fmt.Errorf("relay: wal_batch_size is %d bytes, and must be from %d to %d", c.BatchSize, pageSize, maxFrame)
	case min(c.SenderTimeout, c.SourceTimeout, c.OrphanTimeout) < time.Millisecond || c.ShutdownGrace < 0:
		return errors.New("relay: a timeout is negative, or shorter than a millisecond")
	case c.Keep < 0 || c.SlotLimit < 0:
		return errors.New("relay: wal_keep or the slot's limit is negative")
	case c.Acknowledge.Mode == ConfirmQuorum && c.Acknowledge.K < 1:
		return errors.New("relay: acknowledge: a quorum is 1 or more")
	case c.Slot != "" && !slotName.MatchString(c.Slot):
		return fmt.Errorf("relay: slot: %q is not a valid slot name: use up to 63 lower-case letters, digits and underscores", c.Slot)
	case c.RequireTLS && c.TLS == nil:
		return errors.New("relay: TLS is required, but no certificate is configured")
	}
	return nil
}

// ParseSource parses a PostgreSQL connection string, a URL or key = value, with one or more hosts.
// The relay streams from the host on the highest timeline. If several hosts are on that timeline,
// the relay prefers the primary, then the first in the list. It connects like a walreceiver: the
// user needs the REPLICATION attribute, and the database does not matter. The password file is
// read as by pg_receivewal.
func ParseSource(conninfo string) ([]*pgconn.Config, error) {
	parsed, password, err := pgfiles.ParseForReplication(conninfo)
	if err != nil {
		return nil, errors.New("relay: source: " + withoutConninfo(err))
	}
	hosts := splitHosts(parsed)
	for _, host := range hosts {
		host.Password = password(host)
	}
	return hosts, nil
}

// withoutConninfo returns the text of a parse error of pgconn without the connection string. pgconn
// itself does not remove every password from that string.
func withoutConninfo(err error) string {
	text := err.Error()
	if i := strings.LastIndex(text, "`: "); i >= 0 {
		text = text[i+len("`: "):]
	}
	return text
}

// splitHosts returns a configuration for each host. Several attempts for the same host,
// such as with and without TLS, stay in one configuration.
func splitHosts(all *pgconn.Config) []*pgconn.Config {
	attempts := append([]*pgconn.FallbackConfig{{Host: all.Host, Port: all.Port, TLSConfig: all.TLSConfig}}, all.Fallbacks...)
	var hosts []*pgconn.Config
	for _, a := range attempts {
		i := slices.IndexFunc(hosts, func(h *pgconn.Config) bool { return h.Host == a.Host && h.Port == a.Port })
		if i >= 0 {
			hosts[i].Fallbacks = append(hosts[i].Fallbacks, a)
			continue
		}
		one := all.Copy()
		one.Host, one.Port, one.TLSConfig, one.Fallbacks = a.Host, a.Port, a.TLSConfig, nil
		one.ValidateConnect = nil // the relay itself chooses the host
		hosts = append(hosts, one)
	}
	return hosts
}

// Address returns the name of a source in Status and Question.
func Address(cfg *pgconn.Config) string { return addr(cfg) }

// addr returns host and port. The other parts of the configuration may contain a password.
func addr(cfg *pgconn.Config) string {
	if strings.HasPrefix(cfg.Host, "/") {
		return cfg.Host + ":" + strconv.Itoa(int(cfg.Port))
	}
	return net.JoinHostPort(cfg.Host, strconv.Itoa(int(cfg.Port)))
}
