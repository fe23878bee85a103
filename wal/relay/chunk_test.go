package relay

import (
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/wal"
)

func TestReleasedChunksAreReused(t *testing.T) {
	p := &chunkPool{}
	defer p.drain()
	const all = arenaSize / chunkSize
	for range 3 {
		var lent []*chunk
		for i := range all {
			c, err := p.get(wal.LSN(i) * chunkSize)
			must.OK(t, err)
			c.data[0], c.data[chunkSize-1] = byte(i), byte(i)
			lent = append(lent, c)
		}
		for i, c := range lent {
			if c.data[0] != byte(i) || c.data[chunkSize-1] != byte(i) {
				t.Errorf("chunk %d shares memory with another", i)
			}
			c.release()
		}
	}
	if n := len(p.arenas); n != 1 || p.used.Load() != 0 {
		t.Errorf("there are %d arenas and %d bytes in use, want one arena with %d free chunks", n, p.used.Load(), all)
	}
}

func TestArenaIsReturnedWithItsLastChunk(t *testing.T) {
	p := &chunkPool{}
	c, err := p.get(0)
	must.OK(t, err)
	c.data[7] = 7
	p.drain()
	if len(p.arenas) != 1 || c.data[7] != 7 {
		t.Errorf("there are %d arenas while a chunk is in use, want 1", len(p.arenas))
	}
	c.release()
	if len(p.arenas) != 0 {
		t.Errorf("there are %d arenas after the release, want none", len(p.arenas))
	}
}
