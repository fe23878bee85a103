package relay

import "time"

// A Codec compresses WAL with Zstandard. Package server/zstd has one. It must be safe for concurrent use.
type Codec interface {
	// Compress appends the compressed data to dst.
	Compress(dst, data []byte) []byte
	// Decompress fills dst. It returns an error unless packed contains exactly len(dst) bytes.
	Decompress(dst, packed []byte) error
}

// appendZstd is like appendLZ4, but uses the codec.
func appendZstd(codec Codec, dst, data []byte) ([]byte, int) {
	at := len(dst)
	dst = codec.Compress(dst, data)
	if n := len(dst) - at; n <= mostPacked(data) {
		return dst, n
	}
	return dst[:at], 0
}

const (
	// minZstd is the minimum WAL in a frame with Zstandard. Smaller frames mean that the peer keeps up.
	minZstd = 16 << 10
	// fastLink is the speed in bytes per second from which Zstandard gains nothing: 1 Gbit/s. Such a link
	// carries as much WAL with LZ4 as one processor can compress with Zstandard.
	fastLink = 125e6
	// zstdPerWait is the time for Zstandard that a stream earns by waiting, as a multiple of the wait.
	zstdPerWait = 8
	// maxZstdBudget limits the budget, so that it soon follows a change of the link.
	maxZstdBudget = 50 * time.Millisecond
	// maxZstdDebt limits the budget below zero. A stream that was fast must wait for a quarter of a second,
	// which is longer than a busy machine leaves a process waiting.
	maxZstdDebt = zstdPerWait * 250 * time.Millisecond
)

// A zstdBudget is the time that a stream may spend on Zstandard. Zstandard makes smaller frames than LZ4,
// but takes more than twice as long. So a stream uses it only as long as it also waits for its link. If the
// processor is too slow for that, only some of the frames get Zstandard.
//
// A write also waits if the peer or this machine is busy for a moment. Zstandard would make that worse. So
// writes that are faster than fastLink reduce the budget, even below zero.
type zstdBudget time.Duration

// allows reports whether a frame with n bytes of WAL should get Zstandard.
func (b *zstdBudget) allows(n int) bool { return *b > 0 && n >= minZstd }

// spend records how long Zstandard has taken for a frame.
func (b *zstdBudget) spend(encoding time.Duration) { *b -= zstdBudget(encoding) }

// earn records how long the write of a frame has taken. The frame had n bytes of WAL, and size bytes
// on the link.
func (b *zstdBudget) earn(n, size int, writing time.Duration) {
	if n < minZstd {
		return // the write of a small frame does not show the speed of the link
	}
	wait := writing - time.Duration(size)*(time.Second/fastLink)
	*b = zstdBudget(min(max(time.Duration(*b)+zstdPerWait*wait, -maxZstdDebt), maxZstdBudget))
}
