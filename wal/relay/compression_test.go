package relay

import (
	"math/rand/v2"
	"testing"
	"time"
)

// A road is a simulated way to a peer. The times encoder, wire and source are in nanoseconds per
// byte.
type road struct {
	encoder float64 // time to compress WAL
	packed  float64 // size of compressed WAL as a fraction of its original size
	wire    float64 // time to send data over the network
	source  float64 // time to get WAL from the source
	buffers float64 // size of the network buffers in bytes
}

// A trip is a simulated transfer.
type trip struct {
	took        time.Duration
	raw, packed int64

	queued float64 // bytes in the network buffers
	rnd    *rand.Rand
}

const piece = 64 << 10

// send sends one piece of WAL.
func (tr *trip) send(r road, packs bool) (bytes int, encoding time.Duration) {
	if tr.rnd == nil {
		tr.rnd = rand.New(rand.NewPCG(1, 2))
	}
	bytes = piece
	took := 0.1 * piece
	if packs {
		bytes = int(piece * r.packed)
		encoding = time.Duration(piece * r.encoder * (0.9 + 0.2*tr.rnd.Float64()))
		took += float64(encoding)
		tr.packed += piece
	} else {
		tr.raw += piece
	}
	took = max(took, piece*r.source)
	tr.queued = max(0, tr.queued-took/r.wire) + float64(bytes)
	if over := tr.queued - r.buffers; over > 0 { // the buffers are full, and the sender waits
		took += over * r.wire
		tr.queued = r.buffers
	}
	tr.took += time.Duration(took)
	return bytes, encoding
}

// travel sends size bytes of WAL, and compresses them when h says so.
func (tr *trip) travel(h *compressionChooser, r road, size int64, behind uint64) {
	start := time.Unix(1, 0)
	for range size / piece {
		packs := h.compress(behind, start.Add(tr.took))
		bytes, encoding := tr.send(r, packs)
		h.note(piece, bytes, encoding)
	}
}

// always sends size bytes of WAL, and compresses all of them or none.
func (tr *trip) always(r road, size int64, packs bool) {
	for range size / piece {
		tr.send(r, packs)
	}
}

const farBehind = 1 << 30

func TestFasterWayIsChosen(t *testing.T) {
	const buffers = 8 << 20
	for name, tt := range map[string]struct {
		road
		raw bool
	}{
		"loopback":                     {road{1.5, 0.2, 0.3, 0, buffers}, true},
		"10 Gbit/s":                    {road{1.5, 0.2, 0.8, 0, buffers}, true},
		"1 Gbit/s":                     {road{1.5, 0.2, 8, 0, buffers}, false},
		"1 Gbit/s, strong compression": {road{1.5, 0.1, 8, 0, 2 * buffers}, false},
		"200 Mbit/s":                   {road{1.5, 0.2, 40, 0, buffers}, false},
		"10 Mbit/s":                    {road{1.5, 0.2, 800, 0, buffers}, false},
		"compression slightly slower than the network": {road{1.0, 0.5, 1, 0, buffers}, false},
		"slow source":                        {road{1.5, 0.2, 0.3, 3, buffers}, false},
		"weak compression":                   {road{2, 0.85, 1.2, 0, buffers}, true},
		"weak compression, slow network":     {road{2, 0.6, 40, 0, buffers}, false},
		"compression as fast as the network": {road{0.9, 0.2, 1, 0, buffers}, false},
	} {
		t.Run(name, func(t *testing.T) {
			const size = int64(8) << 30
			var got, best trip
			got.travel(new(compressionChooser), tt.road, size, farBehind)
			best.always(tt.road, size, !tt.raw)
			if got.took > best.took*110/100 {
				t.Errorf("the transfer took %v, want about %v", got.took, best.took)
			}
			if tt.raw && got.packed > size/10 {
				t.Errorf("%d MiB were compressed, want hardly any", got.packed>>20)
			}
			if !tt.raw && got.raw > size/10 {
				t.Errorf("%d MiB were not compressed, want hardly any", got.raw>>20)
			}
		})
	}
}

// WAL sent without compression over a slow network delays everything after it. The network buffers
// hide at first how slow the network is, so there must be no trial without compression in that
// time.
func TestNoTrialOnSlowNetwork(t *testing.T) {
	slow := road{1.5, 0.15, 40, 0, 8 << 20}
	var got, best trip
	got.travel(new(compressionChooser), slow, 256<<20, farBehind)
	best.always(slow, 256<<20, true)
	if got.raw > 0 || got.took > best.took*101/100 {
		t.Errorf("%d MiB were not compressed, and the transfer took %v, want 0 MiB and %v", got.raw>>20, got.took, best.took)
	}
}

// A network becomes slow, and then fast again.
func TestChoiceFollowsNetworkSpeed(t *testing.T) {
	fast, slow := road{1.5, 0.2, 0.3, 0, 4 << 20}, road{1.5, 0.2, 40, 0, 4 << 20}
	h := new(compressionChooser)
	var tr trip
	raw := func(r road, size int64) int64 {
		before := tr.raw
		tr.travel(h, r, size, farBehind)
		return tr.raw - before
	}
	if before, during := raw(fast, 2<<30), raw(slow, 2<<30); before == 0 || during > 6*measuredWAL {
		t.Errorf("%d MiB were not compressed on the fast network, %d on the slow one; want many and few", before>>20, during>>20)
	}
	if after := raw(fast, 12<<30); after < 4<<30 {
		t.Errorf("%d MiB of 12 GiB were not compressed when the network was fast again, want at least 4096", after>>20)
	}
}

// One window is slow because this machine is busy.
func TestOneSlowWindowIsIgnored(t *testing.T) {
	fast, h := road{1.5, 0.2, 0.3, 0, 4 << 20}, new(compressionChooser)
	var tr trip
	tr.travel(h, fast, 400<<20, farBehind)
	if !h.raw || h.trial {
		t.Fatalf("%+v, want no compression on a fast network", *h)
	}
	packed := tr.packed
	tr.took += time.Second
	tr.travel(h, fast, 3*measuredWAL, farBehind)
	if tr.packed > packed {
		t.Errorf("%d bytes were compressed after a short pause, want none", tr.packed-packed)
	}
}

func TestPeerThatKeepsUpGetsCompressedFrames(t *testing.T) {
	fast, h := road{5, 0.9, 0.1, 0, 4 << 20}, new(compressionChooser)
	var tr trip
	tr.travel(h, fast, 1<<30, catchUpDistance-1)
	if tr.raw > 0 {
		t.Errorf("%d bytes were not compressed for a peer that keeps up, want none", tr.raw)
	}
	tr.travel(h, fast, 1<<30, farBehind)
	tr.travel(h, fast, piece, catchUpDistance-1)
	packed := tr.packed
	tr.travel(h, fast, measuredWAL, farBehind)
	if tr.raw == 0 || tr.packed > packed {
		t.Errorf("%d bytes were not compressed for a peer far behind, and %d were compressed when it was far behind again; want many and none", tr.raw, tr.packed-packed)
	}
}
