package relay

import "time"

// WAL is sent in one of two ways: with or without compression. The better way is the one that was
// faster when both were measured. A trial sends some WAL in the other way.
const (
	// catchUpDistance is how many bytes a peer must be behind to count as catching up.
	catchUpDistance = 8 << 20
	// measuredWAL is the length of a window: the WAL that one measurement covers.
	measuredWAL = 16 << 20
	// trialDelay is how many bytes are sent before the first trial. Until then, the socket
	// buffers hide the speed of the network.
	trialDelay = 16 << 20
	// minTrialGap is how much WAL is sent in the better way before the next trial. The gap
	// doubles after each trial, up to maxTrialGap.
	minTrialGap = 128 << 20
	maxTrialGap = 4 << 30
	// encoderShare is a part of a window's time. If compression takes that much or more, sending
	// without compression is tried.
	encoderShare = 0.4
	// Compression is switched off if the peer catches up at least minSpeedup times faster without it.
	// minSpeedup is above 1 because more network traffic may cost money.
	minSpeedup = 1.15
)

// A compressionChooser decides whether WAL for one peer is compressed. A peer that is not far
// behind gets compressed WAL. For a peer that catches up over a fast network, compression may be
// the bottleneck. The compression time alone does not show that, because the network, this machine,
// the peer or the source may be slower. So if compression takes much of the time, both ways are
// tried, and the one that sends WAL faster is used. A compressionChooser is not safe for concurrent
// use.
type compressionChooser struct {
	raw      bool          // sending without compression is the better way
	trial    bool          // the other way is being tried
	settling bool          // do not measure this window: buffers still hold data sent in the previous way
	pace     time.Duration // duration of a window in the better way; 0 if not known
	slow     bool          // the last window took much longer than pace

	began    time.Time     // start of the window; zero while the peer is not catching up
	sent     int64         // WAL sent in the window
	encoding time.Duration // time spent on compression in the window
	onWire   int64         // bytes sent since the peer began to catch up
	left     int64         // WAL to send until the next trial
	gap      int64         // WAL to send between the next trial and the trial after it
}

// compress reports whether to compress the next piece of WAL. The parameter behind is the number of
// bytes that the peer still lacks.
func (h *compressionChooser) compress(behind uint64, now time.Time) bool {
	if behind < catchUpDistance {
		// Remember the better way: under heavy load the peer may soon be behind again.
		h.began, h.trial, h.slow, h.onWire = time.Time{}, false, false, 0
		return true
	}
	if h.began.IsZero() {
		h.gap = max(h.gap, minTrialGap)
		h.start(false, now)
	}
	took := now.Sub(h.began)
	switch {
	case h.trial && h.trialLost(took):
		h.start(false, now)
	case h.sent < measuredWAL:
	case h.settling:
		h.settling = false
		h.begin(now)
	case h.trial:
		h.raw, h.trial, h.slow, h.pace = !h.raw, false, false, took
		h.begin(now)
	default:
		h.measure(took, now)
	}
	return h.raw == h.trial
}

// measure evaluates a window in the better way, and starts the next window. The parameter took is
// the duration of the evaluated window. measure tries the other way if a trial is due, or if the
// better way has become much slower.
func (h *compressionChooser) measure(took time.Duration, now time.Time) {
	slower := h.pace > 0 && took > h.pace*3/2
	again := slower && h.slow // one slow window may be chance
	if !slower || again {
		h.pace = took
	}
	h.slow = slower && !again
	tryOther := h.raw || (h.onWire >= trialDelay && float64(h.encoding) >= encoderShare*float64(took))
	if tryOther && !h.slow && (h.left <= 0 || again) {
		h.start(true, now)
		h.left, h.gap = h.gap, min(2*h.gap, maxTrialGap)
		return
	}
	h.begin(now)
}

// trialLost reports whether the trial has already taken too long for the other way to be chosen.
func (h *compressionChooser) trialLost(took time.Duration) bool {
	limit := float64(h.pace) / minSpeedup
	if h.raw {
		limit = float64(h.pace) * minSpeedup
	}
	return float64(took) > limit
}

// start starts sending in the better way, or a trial of the other way.
func (h *compressionChooser) start(trial bool, now time.Time) {
	h.trial, h.settling, h.slow = trial, true, false
	h.begin(now)
}

// begin starts a window.
func (h *compressionChooser) begin(now time.Time) { h.began, h.sent, h.encoding = now, 0, 0 }

// note records that n bytes of WAL were sent. The parameter bytes is the size of this WAL on the
// network, and encoding is the duration of its compression.
func (h *compressionChooser) note(n, bytes int, encoding time.Duration) {
	h.sent += int64(n)
	h.left -= int64(n)
	h.onWire += int64(bytes)
	h.encoding += encoding
}
