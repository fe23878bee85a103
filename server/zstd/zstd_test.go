package zstd

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
)

// hexText returns n bytes of rows with random hexadecimal digits.
func hexText(n int) []byte {
	random := rand.New(rand.NewPCG(1, 2))
	var text []byte
	for len(text) < n {
		text = fmt.Appendf(text, "row: %016x%016x", random.Uint64(), random.Uint64())
	}
	return text[:n]
}

func TestDataOfEverySizeIsRestored(t *testing.T) {
	for _, n := range []int{16 << 10, 64<<10 + 1, window} {
		data, got := hexText(n), make([]byte, n)
		packed, kept := bytes.CutPrefix(Codec{}.Compress([]byte("header"), data), []byte("header"))
		if err := (Codec{}).Decompress(got, packed); err != nil || !kept || !bytes.Equal(got, data) {
			t.Errorf("%d bytes: Decompress() = %v, header kept: %v, equal: %v", n, err, kept, bytes.Equal(got, data))
		}
		if len(packed) > n*6/10 {
			t.Errorf("%d bytes of text were compressed to %d, want at most 60 %%", n, len(packed))
		}
	}
}

func TestAnotherLengthIsRefused(t *testing.T) {
	for _, n := range []int{0, 999, 1001, 16 << 20} {
		if err := (Codec{}).Decompress(make([]byte, 1000), Codec{}.Compress(nil, make([]byte, n))); err == nil {
			t.Errorf("%d bytes were accepted, want exactly 1000", n)
		}
	}
}

// The relay decompresses into its buffer, so the bytes after dst must not change.
func FuzzDecompress(f *testing.F) {
	for _, n := range []int{999, 1000, 1001} {
		f.Add(Codec{}.Compress(nil, hexText(n)))
	}
	f.Fuzz(func(t *testing.T, packed []byte) {
		memory := make([]byte, 2000)
		err := Codec{}.Decompress(memory[:1000], packed)
		if !bytes.Equal(memory[1000:], make([]byte, 1000)) {
			t.Errorf("Decompress() = %v, and has written after the end of dst", err)
		}
	})
}
