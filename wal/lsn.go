package wal

import (
	"fmt"
	"strconv"
	"strings"
)

// LSN is a byte position in the WAL of one timeline. The zero LSN means "no position", like
// PostgreSQL's InvalidXLogRecPtr.
type LSN uint64

// PageSize is the size of a WAL page in bytes (XLOG_BLCKSZ, with the value that
// distributions use).
const PageSize = 8192

// DefaultSegmentSize is the size of a WAL segment in bytes, unless initdb was given another
// one.
const DefaultSegmentSize = 16 << 20

// Sizes in bytes of the header of a page (SizeOfXLogShortPHD and SizeOfXLogLongPHD in
// access/xlog_internal.h).
const (
	shortPageHeader = 24
	longPageHeader  = 40
)

// ParseLSN parses PostgreSQL's text form of a pg_lsn: two hexadecimal numbers of up to 32
// bits with a slash between them, such as 16/B374D848.
func ParseLSN(s string) (LSN, error) {
	high, low, ok := strings.Cut(s, "/")
	if !ok || !isHex32(high) || !isHex32(low) {
		return 0, fmt.Errorf("wal: %q is not an LSN: want two hexadecimal numbers like 16/B374D848", s)
	}
	h, _ := strconv.ParseUint(high, 16, 32) // isHex32 has checked the digits
	l, _ := strconv.ParseUint(low, 16, 32)
	return LSN(h<<32 | l), nil
}

// isHex32 reports whether s consists of one to eight hexadecimal digits. strconv alone
// would also accept a sign and underscores.
func isHex32(s string) bool {
	if len(s) < 1 || len(s) > 8 {
		return false
	}
	return strings.Trim(s, "0123456789abcdefABCDEF") == ""
}

// String returns PostgreSQL's text form, such as 16/B374D848.
func (l LSN) String() string { return fmt.Sprintf("%X/%X", uint64(l)>>32, uint32(l)) }

// MarshalText implements encoding.TextMarshaler with the form of String.
func (l LSN) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler with ParseLSN.
func (l *LSN) UnmarshalText(text []byte) error {
	v, err := ParseLSN(string(text))
	if err != nil {
		return err
	}
	*l = v
	return nil
}

// Behind returns how many bytes l is before other, and 0 if it is not before other.
func (l LSN) Behind(other LSN) uint64 {
	if l >= other {
		return 0
	}
	return uint64(other - l)
}

// EndOfRecord converts an insert position to the end of the last record before it. If the
// next record starts a page or a segment, pg_current_wal_insert_lsn() returns a position
// after the page header (XLogBytePosToRecPtr in xlog.c). A standby that has replayed
// everything reports the end of the last record instead.
func (l LSN) EndOfRecord(segmentSize uint64) LSN {
	switch {
	case segmentSize != 0 && uint64(l)%segmentSize == longPageHeader:
		return l - longPageHeader
	case uint64(l)%PageSize == shortPageHeader && (segmentSize == 0 || uint64(l)%segmentSize > PageSize):
		return l - shortPageHeader
	default:
		return l
	}
}
