package relay

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"

	"github.com/heliosdb/helios/wal"
)

func TestAWriteIsSplitLikeTheMessagesOfAWalsender(t *testing.T) {
	const base = wal.LSN(16 << 20)
	for name, tt := range map[string]struct {
		from wal.LSN
		want []int // bytes of WAL in each message
	}{
		"a commit":                  {base + 100, []int{80}},
		"exactly one message":       {base + 100, []int{maxMessage}},
		"a whole chunk":             {base, []int{maxMessage, maxMessage}},
		"from the middle of a page": {base + 100, []int{maxMessage - 100, 101}},
		"a frame of another relay":  {base + 100, []int{maxMessage - 100, maxMessage, maxMessage, 7}},
	} {
		t.Run(name, func(t *testing.T) {
			size := 0
			for _, n := range tt.want {
				size += n
			}
			data := compressible(size, 50, 1)
			var st stream
			st.split(tt.from, data, tt.from+wal.LSN(size))
			var sizes []int
			var got []byte
			for message := range slices.Chunk(st.parts, 2) {
				header, body := message[0], message[1]
				length, start := int(binary.BigEndian.Uint32(header[1:])), wal.LSN(binary.BigEndian.Uint64(header[copyHeader+1:]))
				if wantLength, wantStart := len(header)+len(body)-1, tt.from+wal.LSN(len(got)); length != wantLength || start != wantStart {
					t.Errorf("a header has the length %d and the start %s, want %d and %s", length, start, wantLength, wantStart)
				}
				sizes, got = append(sizes, len(body)), append(got, body...)
			}
			if !slices.Equal(sizes, tt.want) || !bytes.Equal(got, data) {
				t.Errorf("messages of %v bytes, with the right WAL: %v; want %v", sizes, bytes.Equal(got, data), tt.want)
			}
		})
	}
}
