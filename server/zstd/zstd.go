package zstd

import (
	"fmt"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// Codec implements relay.Codec. The zero value is ready for use, and safe for concurrent use.
type Codec struct{}

// window is the maximum match offset. No frame of a relay has more WAL.
const window = 1 << 20

// Encoders and decoders are in pools, so that a relay without a slow link keeps no memory for them. With a
// concurrency of 1 they start no goroutine and need no Close. Their constructors fail only for invalid options.
var (
	encoders = sync.Pool{New: func() any {
		e, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest),
			zstd.WithWindowSize(window), zstd.WithEncoderCRC(false)) // the relay has its own checksum
		return e
	}}
	decoders = sync.Pool{New: func() any {
		d, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(window), zstd.WithDecodeAllCapLimit(true))
		return d
	}}
)

// Compress appends data to dst as one Zstandard frame (RFC 8878).
func (Codec) Compress(dst, data []byte) []byte {
	e := encoders.Get().(*zstd.Encoder)
	defer encoders.Put(e)
	return e.EncodeAll(data, dst)
}

// Decompress fills dst, which may have up to 1 MiB. It fails if packed contains more or fewer bytes.
func (Codec) Decompress(dst, packed []byte) error {
	d := decoders.Get().(*zstd.Decoder)
	defer decoders.Put(d)
	data, err := d.DecodeAll(packed, dst[:0:len(dst)])
	switch {
	case err != nil:
		return fmt.Errorf("zstd: %w", err)
	case len(data) != len(dst):
		return fmt.Errorf("zstd: got %d bytes, want %d", len(data), len(dst))
	}
	copy(dst, data) // DecodeAll may have used another array
	return nil
}
