package engine

import (
	"database/sql/driver"
	"io"
	"sync"
	"time"
)

// A Registry lets the connections of Driver.Open share one connector for each connection string. The connector is
// closed with the last of them. The zero value is ready for use.
type Registry[C io.Closer] struct {
	mu    sync.Mutex
	byDSN map[string]*registered[C] // guarded by mu
}

type registered[C io.Closer] struct {
	connector C
	users     int
}

// replacedWithin is the time for which a connector waits for the successor of an invalid connection.
const replacedWithin = time.Second

// Open returns a connection for dsn. connect returns it together with its Conn.
func (r *Registry[C]) Open(dsn string, newConnector func() (C, error), connect func(C) (driver.Conn, *Conn, error)) (driver.Conn, error) {
	e, err := r.enter(dsn, newConnector)
	if err != nil {
		return nil, err
	}
	leave := func() { r.leave(dsn, e) }
	conn, dc, err := connect(e.connector)
	if err != nil {
		leave()
		return nil, err
	}
	dc.onClose = func() {
		if dc.invalid {
			time.AfterFunc(replacedWithin, leave)
		} else {
			leave()
		}
	}
	return conn, nil
}

func (r *Registry[C]) enter(dsn string, newConnector func() (C, error)) (*registered[C], error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.byDSN[dsn]
	if e == nil {
		connector, err := newConnector()
		if err != nil {
			return nil, err
		}
		if r.byDSN == nil {
			r.byDSN = map[string]*registered[C]{}
		}
		e = &registered[C]{connector: connector}
		r.byDSN[dsn] = e
	}
	e.users++
	return e, nil
}

func (r *Registry[C]) leave(dsn string, e *registered[C]) {
	r.mu.Lock()
	e.users--
	last := e.users == 0
	if last {
		delete(r.byDSN, dsn)
	}
	r.mu.Unlock()
	if last {
		e.connector.Close() //nolint:errcheck // it always returns nil
	}
}
