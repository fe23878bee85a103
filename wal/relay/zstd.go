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
	// blockedWrite is the duration from which a write counts as a wait for the link.
	blockedWrite = time.Millisecond
	// zstdPerWait is the time for Zstandard that a stream earns by waiting, as a multiple of the wait.
	zstdPerWait = 8
	// maxZstdBudget limits what one long pause of the peer earns.
	maxZstdBudget = 50 * time.Millisecond
)

// A zstdBudget is the time that a stream may spend on Zstandard. Zstandard makes smaller frames than LZ4,
// but takes more than twice as long. So a stream uses it only as long as it also waits for its link. If the
// processor is too slow for that, only some of the frames get Zstandard.
type zstdBudget time.Duration

// allows reports whether a frame with n bytes of WAL should get Zstandard.
func (b *zstdBudget) allows(n int) bool { return *b > 0 && n >= minZstd }

// spend records how long Zstandard has taken for a frame.
func (b *zstdBudget) spend(encoding time.Duration) { *b -= zstdBudget(encoding) }

// earn records how long the write of a frame has taken.
func (b *zstdBudget) earn(writing time.Duration) {
	if writing >= blockedWrite {
		*b = min(*b+zstdBudget(zstdPerWait*writing), zstdBudget(maxZstdBudget))
	}
}
