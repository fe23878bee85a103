package engine

import (
	"database/sql/driver"
	"io"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/pgfiles"
)

// A Registry lets the connections of Driver.Open share one connector for each meaning of a connection string. The connector is
// closed with the last of them. The zero value is ready for use.
type Registry[C io.Closer] struct {
	mu    sync.Mutex
	byKey map[string]*registered[C] // guarded by mu
}

type registered[C io.Closer] struct {
	connector C
	users     int
	expiry    *time.Timer // nil unless it is kept without users
}

const (
	// replacedWithin is the time for which a connector waits for the successor of an invalid connection.
	replacedWithin = time.Second
	// rememberedFor is the time for which a closed connector is kept, with the positions of its writes, unless its
	// *sql.DB was closed too. That may only have let its idle connections expire.
	rememberedFor = time.Hour
)

// Open returns a connection for dsn. connect returns it together with its Conn.
func (r *Registry[C]) Open(dsn string, newConnector func() (C, error), connect func(C) (driver.Conn, *Conn, error)) (driver.Conn, error) {
	key := dsn + "\x00" + pgfiles.Environment(dsn)
	e, err := r.enter(key, newConnector)
	if err != nil {
		return nil, err
	}
	conn, dc, err := connect(e.connector)
	if err != nil {
		r.leave(key, e, 0)
		return nil, err
	}
	dc.onClose = func() {
		switch {
		case dc.invalid:
			time.AfterFunc(replacedWithin, func() { r.leave(key, e, rememberedFor) })
		case calledBy(dbClose):
			r.leave(key, e, 0)
		default:
			r.leave(key, e, rememberedFor)
		}
	}
	return conn, nil
}

func (r *Registry[C]) enter(key string, newConnector func() (C, error)) (*registered[C], error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.byKey[key]
	if e == nil {
		connector, err := newConnector()
		if err != nil {
			return nil, err
		}
		if r.byKey == nil {
			r.byKey = map[string]*registered[C]{}
		}
		e = &registered[C]{connector: connector}
		r.byKey[key] = e
	}
	if e.expiry != nil {
		e.expiry.Stop()
	}
	e.users++
	return e, nil
}

// leave closes the connector if it has no further user, and forgets it after the time keep.
func (r *Registry[C]) leave(key string, e *registered[C], keep time.Duration) {
	r.mu.Lock()
	e.users--
	last := e.users == 0
	switch {
	case last && keep == 0:
		delete(r.byKey, key)
	case last:
		e.expiry = time.AfterFunc(keep, func() { r.forget(key, e) })
	}
	r.mu.Unlock()
	if last {
		e.connector.Close() //nolint:errcheck // it always returns nil
	}
}

func (r *Registry[C]) forget(key string, e *registered[C]) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e.users == 0 && r.byKey[key] == e {
		delete(r.byKey, key)
	}
}
