package relay

import (
	"bytes"
	"compress/flate"
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A countingCodec replaces Zstandard, which is in another module, by DEFLATE.
type countingCodec struct{ decoded atomic.Int64 }

func (*countingCodec) Compress(dst, data []byte) []byte {
	packed := bytes.NewBuffer(dst)
	w, _ := flate.NewWriter(packed, flate.BestSpeed)
	if _, err := w.Write(data); err != nil || w.Close() != nil {
		panic("cannot write to memory")
	}
	return packed.Bytes()
}

func (c *countingCodec) Decompress(dst, packed []byte) error {
	c.decoded.Add(1)
	_, err := io.ReadFull(flate.NewReader(bytes.NewReader(packed)), dst)
	return err
}

// A pacedConn takes some time for each byte that it reads.
type pacedConn struct {
	net.Conn
	perByte time.Duration
}

func (c pacedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	time.Sleep(time.Duration(n) * c.perByte)
	return n, err
}

// A relay without a codec behaves like one of a release that has no Zstandard.
func TestZstdNeedsASlowLinkAndACodecAtBothEnds(t *testing.T) {
	for name, tt := range map[string]struct {
		perByte         time.Duration
		near, far, want bool
	}{
		"slow link":              {time.Microsecond, true, true, true},
		"fast link":              {0, true, true, false},
		"sender without codec":   {time.Microsecond, false, true, false},
		"receiver without codec": {time.Microsecond, true, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			if !tt.near || !tt.far {
				tier.Nightly(t)
			}
			synctest.Test(t, func(t *testing.T) {
				n, codec := newMemNet(), new(countingCodec)
				codecs := map[bool]Codec{true: codec}
				o := newOrigin(t, n, 1)
				near := runRelay(t, n, func(c *Config) { c.Zstd = codecs[tt.near] }, o)
				link := n.config(t, near.addr, "")
				link.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
					conn, err := n.dial(ctx, network, addr)
					return pacedConn{conn, tt.perByte}, err
				}
				far := runRelayFrom(t, n, func(c *Config) { c.Zstd = codecs[tt.far] }, link)
				await(t, "a stream between the relays", func() bool { return far.Status().Connected })
				head := o.write(2 * MinBufferSize)
				await(t, "the WAL at the far relay", func() bool { return far.Status().Head == head })
				live := codec.decoded.Swap(0)
				s := newStandby(t, n, far.addr, "late", fromStart)
				await(t, "the WAL at the standby", s.has(1, head))
				if older := codec.decoded.Load(); (live > 0) != tt.want || (older > 0) != tt.want {
					t.Errorf("the codec decoded %d frames of new WAL and %d of older WAL; want some: %v", live, older, tt.want)
				}
			})
		})
	}
}

func TestAZstdFrameNeedsACodecAndItsChecksum(t *testing.T) {
	data, codec := compressible(minZstd, 5, 1), new(countingCodec)
	m := body(t, appendFrame(nil, frameHead{zstd: codec}, data))
	with, without := frameReader{zstd: codec}, frameReader{}
	if _, got, err := with.read(bytes.NewReader(m), len(m)); err != nil || !bytes.Equal(got, data) {
		t.Errorf("read returns %d bytes and %v, want the WAL", len(got), err)
	}
	if _, _, err := without.read(bytes.NewReader(m), len(m)); !errors.Is(err, errFrame) {
		t.Errorf("without a codec: %v, want a damaged frame", err)
	}
	m[len(m)/2]++
	if _, _, err := with.read(bytes.NewReader(m), len(m)); !errors.Is(err, errFrame) {
		t.Errorf("after a changed byte: %v, want a damaged frame", err)
	}
}

func TestOnlyASlowLinkEarnsZstd(t *testing.T) {
	const frames, n, size = 1000, 64 << 10, 32 << 10
	const quick = 30 * time.Microsecond
	// pausing returns write times in which one of every so many writes is long.
	pausing := func(every int, pause time.Duration) func(int) time.Duration {
		return func(i int) time.Duration {
			if i%every == every-1 {
				return pause
			}
			return quick
		}
	}
	for name, tt := range map[string]struct {
		budget      time.Duration // at the start
		writing     func(frame int) time.Duration
		least, most int // frames with Zstandard
	}{
		"200 Mbit/s, with a wait in every other write": {0, pausing(2, 2*time.Millisecond), 995, frames},
		"200 Mbit/s after a fast link":                 {-maxZstdBudget, pausing(2, 2*time.Millisecond), 980, frames},
		"a fast link":                                  {0, pausing(1, quick), 0, 0},
		"a fast link to a peer that is busy":           {0, pausing(40, 4*time.Millisecond), 0, 0},
		"a fast link after a pause of the peer":        {maxZstdBudget, pausing(1, quick), 1, 30},
	} {
		t.Run(name, func(t *testing.T) {
			b := zstdBudget(tt.budget)
			got := 0
			for i := range frames {
				if b.allows(n) {
					got++
					b.spend(400 * time.Microsecond)
				}
				b.earn(n, size, tt.writing(i))
			}
			if got < tt.least || got > tt.most {
				t.Errorf("%d of %d frames got Zstandard, want %d to %d", got, frames, tt.least, tt.most)
			}
		})
	}
}

func TestTheZstdBudgetIsLimited(t *testing.T) {
	var b zstdBudget
	if b.earn(minZstd, minZstd, time.Hour); time.Duration(b) != maxZstdBudget {
		t.Errorf("after a pause of an hour the budget is %v, want %v", time.Duration(b), maxZstdBudget)
	}
	for range 10_000 {
		b.earn(minZstd, minZstd, 0)
	}
	if time.Duration(b) != -maxZstdDebt {
		t.Errorf("after many fast writes the budget is %v, want %v", time.Duration(b), -maxZstdDebt)
	}
	if b.earn(minZstd, minZstd, 50*time.Millisecond); b.allows(minZstd) {
		t.Error("one write that has waited for a busy peer allows Zstandard on a fast link")
	}
	if b.earn(minZstd, minZstd, 250*time.Millisecond); !b.allows(minZstd) {
		t.Error("a link that has become slow gets no Zstandard")
	}
}
