package tracker

import (
	"bufio"
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/internal/testkit/memnet"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/walfake"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// A streamScene has a service in fake time, with a test as its source of WAL.
type streamScene struct {
	*testing.T
	log     *walfake.Log
	service *Service
	dial    func(context.Context, string) (net.Conn, error)
	running sync.WaitGroup
	xid     uint32
}

// playStream runs f. With ignoresHeaders, the service answers like one that does not know them.
func playStream(t *testing.T, ignoresHeaders bool, f func(ctx context.Context, s *streamScene)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &streamScene{T: t, log: walfake.New(17, started), service: NewService(nil, nil), xid: 100}
		s.service.leftAt = time.Now()
		s.service.begin(1, wal.Position{Timeline: 1, LSN: started}, started)
		s.write(running(100, 100))
		ctx, cancel := context.WithCancel(t.Context())
		web := &http.Server{ReadHeaderTimeout: time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if ignoresHeaders {
				r.Header = nil
			}
			must.OK(t, s.service.StreamFor(ctx, w, r.Header))
		})}
		network := memnet.New()
		listener := network.Listen("tracker:7102")
		s.dial = func(ctx context.Context, addr string) (net.Conn, error) { return network.DialContext(ctx, "tcp", addr) }
		s.running.Go(func() { web.Serve(listener) })
		defer s.running.Wait()
		defer s.service.asking.close()
		defer web.Close()
		defer cancel()
		f(ctx, s)
	})
}

// write passes records to the service, and returns their end.
func (s *streamScene) write(records ...walfake.Record) wal.LSN {
	taken := len(s.log.Bytes())
	for _, r := range records {
		s.log.Append(r)
	}
	must.OK(s.T, s.service.take(s.log.Bytes()[taken:]))
	synctest.Wait()
	return s.log.At()
}

func (s *streamScene) commitTo(database, file uint32) wal.LSN {
	s.xid++
	return s.write(insertIn(s.xid, database, file), commit(s.xid))
}

func (s *streamScene) follow(ctx context.Context, database func() uint32, more ...string) *Follower {
	f := &Follower{
		Trackers: append(more, "tracker:7102"), Connect: s.dial, Token: func() (string, error) { return "", nil }, Database: database,
		Go: func(run func(context.Context)) { s.running.Go(func() { run(ctx) }) }, Log: slog.New(slog.DiscardHandler),
	}
	f.Positions(1, 1)
	synctest.Wait()
	return f
}

func TestADriverGetsLinesWhenItAsksOrElseAsTheyCome(t *testing.T) {
	for _, pushes := range []bool{false, true} {
		playStream(t, pushes, func(ctx context.Context, s *streamScene) {
			p := s.follow(ctx, func() uint32 { return database }).Positions(1, 1)
			s.commitTo(database, orders)
			end := s.commitTo(database, users)
			if got := p.Decoded() >= end; got != pushes {
				t.Errorf("without a read, the driver has the last commit: %v, want %v", got, pushes)
			}
			begun := time.Now()
			if !p.Await(ctx, end, time.Millisecond) || p.Last(BucketOf(database, users)) < end || time.Since(begun) != 0 {
				t.Errorf("after %v, a read has the position %v, want %v", time.Since(begun), p.Decoded(), end)
			}
			if end = s.commitTo(database+1, pgClass); p.Decoded() < end || (p.Floor() >= end) != pushes {
				t.Errorf("after DDL in another database at %v, the driver is at %v with the floor %v", end, p.Decoded(), p.Floor())
			}
			if end = s.commitTo(database, orders); p.Decoded() < end {
				t.Error("the driver lacks a commit from just after its ask")
			}
			wait.For(ctx, askedFor)
			end = s.commitTo(database, orders)
			if wait.For(ctx, 2*heartbeat); p.Decoded() < end {
				t.Error("no heartbeat has brought the last commit")
			}
		})
	}
}

func TestTheFloorOfAnotherDatabaseIsNotUsed(t *testing.T) {
	playStream(t, false, func(ctx context.Context, s *streamScene) {
		oid := uint32(database)
		f := s.follow(ctx, func() uint32 { return oid })
		p := f.Positions(1, 1)
		if oid++; f.Positions(1, 1) != nil || p.IsFor(1, 1, oid) {
			t.Error("after a swap of databases, the stream of the old one counts")
		}
		s.service.asking.close()
		if synctest.Wait(); p.IsFor(1, 1, database) {
			t.Error("a stream counts after its end")
		}
	})
}

func TestATrackerThatIsOftenLateGivesWayToAnother(t *testing.T) {
	playStream(t, false, func(ctx context.Context, s *streamScene) {
		f := s.follow(ctx, func() uint32 { return database }, "tracker:7102")
		first := f.Positions(1, 1)
		for range 10 { // the tracker gets each commit 400 ms after a read needs it
			if p := f.Positions(1, 1); p != nil {
				p.Await(ctx, s.log.At()+1, 5*time.Millisecond)
			}
			wait.For(ctx, 400*time.Millisecond)
			s.commitTo(database, orders)
		}
		if first.IsFor(1, 1, database) {
			t.Error("the follower still listens to its first tracker")
		}
	})
}

func TestADriverWithoutHeadersGetsEachChangeWithTheHighestFloor(t *testing.T) {
	playStream(t, false, func(ctx context.Context, s *streamScene) {
		client := http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return s.dial(ctx, addr) }}}
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://tracker:7102"+Path, http.NoBody)
		must.OK(t, err)
		answer, err := client.Do(request)
		must.OK(t, err)
		defer answer.Body.Close()
		lines := bufio.NewScanner(answer.Body)
		lines.Scan()
		end := s.commitTo(database, 2613)
		lines.Scan()
		if u, err := parseUpdate(lines.Bytes()); err != nil || u.Floor < end {
			t.Errorf("the line after a large object at %v is %s", end, lines.Bytes())
		}
	})
}
