package walfake

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/heliosdb/helios/wal"
)

// magic maps each major version to the magic number in its page headers.
var magic = map[int]uint16{13: 0xD106, 14: 0xD10D, 15: 0xD110, 16: 0xD113, 17: 0xD116, 18: 0xD118, 19: 0xD122}

// Flags in page headers.
const (
	Continues = 1
	Long      = 2
)

// A Log is the WAL of one server, from the start of a segment on.
type Log struct {
	Version     int // 13 to 19
	Timeline    wal.Timeline
	SystemID    uint64
	SegmentSize wal.SegmentSize

	start wal.LSN
	bytes []byte
	prev  wal.LSN
	flags uint16 // additional flags of the next page
}

// New returns an empty log of a major version. start must be the start of a segment of 16
// MB.
func New(version int, start wal.LSN) *Log {
	return &Log{Version: version, Timeline: 1, SystemID: 7000000000000000001, SegmentSize: wal.DefaultSegmentSize, start: start}
}

// A Record is a WAL record to write. Log adds the rest of its header.
type Record struct {
	XID     uint32
	Manager wal.Manager
	Info    uint8
	Body    []byte // all after the record header: the headers of blocks and data, then the data
}

// Main returns the body of a record that has only main data.
func Main(data []byte) []byte {
	if len(data) < 256 {
		return append([]byte{255, byte(len(data))}, data...)
	}
	return append(binary.LittleEndian.AppendUint32([]byte{254}, uint32(len(data))), data...)
}

// At returns the position of the next byte.
func (l *Log) At() wal.LSN { return l.start + wal.LSN(len(l.bytes)) }

// Bytes returns the WAL up to the end of the last record. The caller may change the bytes.
func (l *Log) Bytes() []byte { return l.bytes }

// Segment returns the first segment, filled with zeros after the last record.
func (l *Log) Segment() []byte {
	segment := make([]byte, l.SegmentSize)
	copy(segment, l.bytes)
	return segment
}

// Append writes a record and returns where it begins.
func (l *Log) Append(r Record) wal.LSN {
	l.align()
	begin := l.begin()
	raw := l.record(r)
	for len(raw) > 0 {
		if l.At()%wal.PageSize == 0 {
			l.page(uint32(len(raw)), Continues)
		}
		n := min(len(raw), int(wal.PageSize-l.At()%wal.PageSize))
		l.bytes = append(l.bytes, raw[:n]...)
		raw = raw[n:]
	}
	l.prev = begin
	return begin
}

// Switch writes a SWITCH record and fills the segment with zeros.
func (l *Log) Switch() wal.LSN {
	at := l.Append(Record{Manager: wal.ManagerXLOG, Info: 0x40})
	if rest := l.At() % wal.LSN(l.SegmentSize); rest != 0 {
		l.bytes = append(l.bytes, make([]byte, wal.LSN(l.SegmentSize)-rest)...)
	}
	return at
}

// Abandon writes the part of a record that fits on the current page, like a server that
// crashes. On the next page it writes what PostgreSQL writes after such a crash. It returns
// the positions of the abandoned record and of the OVERWRITE_CONTRECORD record.
func (l *Log) Abandon(r Record) (lost, overwrite wal.LSN) {
	l.align()
	lost = l.begin()
	raw := l.record(r)
	room := int(wal.PageSize - l.At()%wal.PageSize)
	l.bytes = append(l.bytes, raw[:room]...)
	l.flags = l.overwrites()
	overwrite = l.Append(Record{Manager: wal.ManagerXLOG, Info: 0xD0, Body: Main(make([]byte, 16))})
	return lost, overwrite
}

// overwrites returns the flag XLP_FIRST_IS_OVERWRITE_CONTRECORD. A page with this flag does not
// continue the unfinished record on the page before.
func (l *Log) overwrites() uint16 {
	if l.Version < 19 {
		return 8
	}
	return 4
}

// Pad writes NOOP records until n bytes of the current page are left.
func (l *Log) Pad(n int) {
	l.align()
	l.begin()
	room := int(wal.PageSize-l.At()%wal.PageSize) - n
	if room < 0 || (room > 0 && room < 32) {
		room += wal.PageSize - 24 // continue on the next page
	}
	for room > 0 {
		size := min(room, 256)
		if room-size > 0 && room-size < 32 {
			size -= 32
		}
		l.Append(Record{Manager: wal.ManagerXLOG, Info: 0x20, Body: Main(make([]byte, size-26))})
		l.align()
		room -= size
	}
}

// align writes zeros up to where a record may begin.
func (l *Log) align() {
	for len(l.bytes)%8 != 0 {
		l.bytes = append(l.bytes, 0)
	}
}

// begin returns where the next record begins. It writes a page header first if the page is
// new.
func (l *Log) begin() wal.LSN {
	if l.At()%wal.PageSize == 0 {
		l.page(0, l.flags)
		l.flags = 0
	}
	return l.At()
}

// page writes the header of a page.
func (l *Log) page(remaining uint32, flags uint16) {
	at := l.At()
	long := uint64(at)%uint64(l.SegmentSize) == 0
	if long {
		flags |= Long
	}
	h := binary.LittleEndian.AppendUint16(l.bytes, magic[l.Version])
	h = binary.LittleEndian.AppendUint16(h, flags)
	h = binary.LittleEndian.AppendUint32(h, uint32(l.Timeline))
	h = binary.LittleEndian.AppendUint64(h, uint64(at))
	h = binary.LittleEndian.AppendUint64(h, uint64(remaining))
	if long {
		h = binary.LittleEndian.AppendUint64(h, l.SystemID)
		h = binary.LittleEndian.AppendUint32(h, uint32(l.SegmentSize))
		h = binary.LittleEndian.AppendUint32(h, wal.PageSize)
	}
	l.bytes = h
}

// record encodes a record.
func (l *Log) record(r Record) []byte {
	raw := binary.LittleEndian.AppendUint32(nil, uint32(24+len(r.Body)))
	raw = binary.LittleEndian.AppendUint32(raw, r.XID)
	raw = binary.LittleEndian.AppendUint64(raw, uint64(l.prev))
	raw = append(raw, r.Info, uint8(r.Manager), 0, 0, 0, 0, 0, 0)
	raw = append(raw, r.Body...)
	Seal(raw)
	return raw
}

// Seal writes the checksum into an encoded record.
func Seal(raw []byte) {
	table := crc32.MakeTable(crc32.Castagnoli)
	sum := crc32.Update(crc32.Checksum(raw[24:], table), table, raw[:20])
	binary.LittleEndian.PutUint32(raw[20:], sum)
}
