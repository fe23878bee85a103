package lastcommit

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/walfake"
	"github.com/heliosdb/helios/wal"
)

const (
	segment = 16 << 20
	begin   = wal.LSN(segment)
)

// A primary writes WAL to files, and has a Finder that has seen its first record.
type primary struct {
	t      *testing.T
	log    *walfake.Log
	server Server
	finder Finder
}

func startPrimary(t *testing.T) *primary {
	p := &primary{t: t, log: walfake.New(17, begin), server: Server{Dir: t.TempDir(), SegmentSize: segment, Timeline: 1}}
	p.write(wal.ManagerXLOG, 0x20, 10)
	p.find()
	return p
}

// write appends a record, and returns its end.
func (p *primary) write(manager wal.Manager, info uint8, size int) wal.LSN {
	p.log.Append(walfake.Record{Manager: manager, Info: info, Body: walfake.Main(make([]byte, size))})
	return p.log.At().Aligned()
}

// fill appends WAL without a commit, more than one read takes.
func (p *primary) fill() wal.LSN { return p.write(wal.ManagerXLOG, 0x20, 2*readSize) }

// flush writes the files, and returns the end of the WAL.
func (p *primary) flush() wal.LSN {
	data := append(p.log.Bytes(), make([]byte, 8)...)
	for at := 0; at < len(data); at += segment {
		name := p.server.SegmentSize.Name(1, begin+wal.LSN(at))
		must.OK(p.t, os.WriteFile(filepath.Join(p.server.Dir, name), data[at:min(at+segment, len(data))], 0o600))
	}
	return p.log.At().Aligned()
}

func (p *primary) find() wal.LSN { return p.finder.Find(p.server, p.flush()) }

func TestCommitsAndPreparedTransactionsCount(t *testing.T) {
	for name, tt := range map[string]struct {
		info   uint8
		counts bool
	}{
		"COMMIT": {0x80, true}, "PREPARE": {0x10, true}, "COMMIT_PREPARED": {0xB0, true}, "ABORT_PREPARED": {0xC0, true},
		"ABORT": {0x20, false}, "ASSIGNMENT": {0x50, false}, "INVALIDATION": {0x60, false},
	} {
		t.Run(name, func(t *testing.T) {
			p := startPrimary(t)
			want := p.write(wal.ManagerTransaction, 0, 8)
			p.fill()
			if end := p.write(wal.ManagerTransaction, tt.info, 8); tt.counts {
				want = end
			}
			p.log.Switch()
			p.fill()
			if got := p.find(); got != want {
				t.Errorf("Find = %s, want %s", got, want)
			}
		})
	}
}

func TestACommitCountsWhenAllOfItIsFlushed(t *testing.T) {
	p := startPrimary(t)
	first := p.write(wal.ManagerTransaction, 0, 8)
	second := p.write(wal.ManagerTransaction, 0, 3*wal.PageSize)
	if got := p.finder.Find(p.server, p.flush().PageStart()); got != first {
		t.Errorf("Find inside the second commit = %s, want %s", got, first)
	}
	if got := p.find(); got != second {
		t.Errorf("Find = %s, want %s", got, second)
	}
}

func TestUnreadWALCountsAsCommitted(t *testing.T) {
	for name, disturb := range map[string]func(*primary){
		"a restart": func(p *primary) { p.server.Started++ },
		"a missing file": func(p *primary) {
			end := p.flush()
			must.OK(p.t, os.Remove(filepath.Join(p.server.Dir, p.server.SegmentSize.Name(1, begin))))
			if got := p.finder.Find(p.server, end); got != 0 {
				p.t.Errorf("Find without the file = %s, want 0", got)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := startPrimary(t)
			commit := p.write(wal.ManagerTransaction, 0, 3*wal.PageSize)
			disturb(p)
			if got := p.find(); got != 0 {
				t.Errorf("Find = %s, want 0, for which all WAL counts", got)
			}
			p.fill()
			if got := p.find(); got != commit {
				t.Errorf("Find after more WAL = %s, want %s", got, commit)
			}
		})
	}
}
