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

func TestZstdEndsSoonAfterAPauseOfThePeer(t *testing.T) {
	var b zstdBudget
	b.earn(time.Hour)
	frames := 0
	for ; b.allows(64<<10) && frames < 1000; frames++ {
		b.earn(blockedWrite / 2)
		b.spend(time.Millisecond)
	}
	if frames != 50 {
		t.Errorf("%d frames of 1 ms got Zstandard, want 50", frames)
	}
}
