package walfile

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/heliosdb/helios/wal"
)

// ErrNotKept reports that the directory does not have the requested WAL.
var ErrNotKept = errors.New("walfile: not kept")

// A PageError reports a page at the right position that is damaged or belongs to another
// cluster.
type PageError struct {
	Path   string  // the file
	LSN    wal.LSN // where the page begins
	Reason string
}

// Error implements error.
func (e *PageError) Error() string {
	return fmt.Sprintf("walfile: %s: page at %s: %s", e.Path, e.LSN, e.Reason)
}

// IsEnd reports whether the error of a read means the end of a stopped server's WAL. At this
// position, the server has left nothing or only old data.
func IsEnd(err error) bool {
	_, old := errors.AsType[*PageError](err)
	return old || errors.Is(err, ErrNotKept)
}

// Sizes of page headers in bytes (SizeOfXLogShortPHD and SizeOfXLogLongPHD in
// access/xlog_internal.h). The first page of a segment has the long one.
const (
	shortHeader = 24
	longHeader  = 40
)

// xlpLongHeader is the flag in xlp_info for a long header.
const xlpLongHeader = 0x0002

// pageStart returns the start of the page that contains a position.
func pageStart(at wal.LSN) wal.LSN { return at.PageStart() }

// pageAddress returns the position in a page header.
func pageAddress(header []byte) wal.LSN { return wal.LSN(binary.LittleEndian.Uint64(header[8:])) }

// isFiller reports whether a page has no header. After pg_switch_wal, the rest of the
// segment consists of such pages (CopyXLogRecordToWAL in xlog.c). The first page of a
// segment always has a header.
func isFiller(header []byte) bool {
	return [shortHeader]byte(header) == [shortHeader]byte{}
}

// badHeader returns what is wrong with a page header in a file of timeline t, or "". The
// caller has checked the address. The timeline in the header may be lower than t, because a
// timeline's first segment begins with pages of its predecessor.
func badHeader(h []byte, t wal.Timeline) string {
	if m := binary.LittleEndian.Uint16(h); wal.VersionOf(m) == 0 {
		return fmt.Sprintf("magic number %04X is not that of a known release", m)
	}
	if of := wal.Timeline(binary.LittleEndian.Uint32(h[4:])); of == 0 || of > t {
		return fmt.Sprintf("is of timeline %s, in the file of timeline %s", of, t)
	}
	return ""
}

// badLongHeader returns what is wrong with the first 40 bytes of a segment, or "". The
// caller has checked the address.
func badLongHeader(h []byte, t wal.Timeline, size int64, system uint64) string {
	if reason := badHeader(h, t); reason != "" {
		return reason
	}
	if binary.LittleEndian.Uint16(h[2:])&xlpLongHeader == 0 {
		return "is the first of its segment but has no long header"
	}
	if of := binary.LittleEndian.Uint64(h[24:]); of != system {
		return fmt.Sprintf("is of system %d instead of %d", of, system)
	}
	if of := binary.LittleEndian.Uint32(h[32:]); int64(of) != size {
		return fmt.Sprintf("is of a segment of %d bytes instead of %d", of, size)
	}
	if of := binary.LittleEndian.Uint32(h[36:]); of != wal.PageSize {
		return fmt.Sprintf("is of %d bytes instead of %d", of, wal.PageSize)
	}
	return ""
}
