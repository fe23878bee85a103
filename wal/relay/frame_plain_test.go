package relay

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/heliosdb/helios/wal"
)

func TestPlainFramesHaveTheBatchSizeAndEndAtPages(t *testing.T) {
	const from, batch = wal.LSN(5*pageSize + 100), 3*pageSize + 7
	data := walAt(from, 10*pageSize, 1)
	st := &stream{r: &Relay{cfg: Config{BatchSize: batch}}}
	st.splitPlain(frameHead{timeline: 2, start: from}, data)
	in := bytes.NewBuffer(bytes.Join(st.parts, nil))
	var got []byte
	for in.Len() > 0 {
		size := int(binary.BigEndian.Uint32(in.Next(copyHeader + 1)[1:])) - copyHeader
		h, part, err := new(frameReader).read(in, size)
		if want := from + wal.LSN(len(got)); err != nil || h.start != want || h.timeline != 2 {
			t.Fatalf("read() = %+v, %v; want a frame of timeline 2 at %s", h, err, want)
		}
		if end := h.start + wal.LSN(len(part)); len(part) > batch || (in.Len() > 0 && end%pageSize != 0) {
			t.Errorf("a frame of %d bytes ends at %s, want at most %d bytes and the end of a page", len(part), end, batch)
		}
		got = append(got, part...)
	}
	if !bytes.Equal(got, data) {
		t.Errorf("the frames have %d bytes, which differ from the %d bytes of WAL", len(got), len(data))
	}
}
