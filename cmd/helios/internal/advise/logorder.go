package advise

import (
	"cmp"
	"encoding/gob"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// A logItem is a line of a log with the indented lines after it, or a record of an export. Its fields
// are exported for encoding/gob.
type logItem struct {
	Text    string
	Source  string
	Session string
	Line    int  // number of its first line in the file; 0 for a record
	Calls   int  // from pg_stat_statements
	Whole   bool // Text is a whole message of level LOG, without log_line_prefix
	Wrapped bool // it comes from a record
	Partial bool
	Syslog  bool
	time    string // of the record; "" if unknown
}

// An orderer passes on the items of a log, the oldest first. Cloud consoles export the newest first.
// The orderer tells that from the times of the first items. It then keeps blocks of items in a
// temporary file, and passes them on backwards at the end.
type orderer struct {
	next    func(logItem) error
	block   []logItem
	size    int // of block, in bytes
	decided bool
	reverse bool
	file    *os.File
	ends    []int64 // of the blocks in file
}

const blockSize = 1 << 20

// add takes the next item in the order of the file.
func (o *orderer) add(it logItem) error {
	if o.decided && !o.reverse {
		return o.next(it)
	}
	const overhead = 128
	o.block, o.size = append(o.block, it), o.size+len(it.Text)+overhead
	if o.size < blockSize {
		return nil
	}
	if o.decide(); !o.reverse {
		return o.passBlock()
	}
	if err := o.saveBlock(); err != nil {
		return fmt.Errorf("a long log with the newest entry first needs a temporary file: %w", err)
	}
	return nil
}

// timestamp matches the time in a prefix.
var timestamp = regexp.MustCompile(`(?:\d{4}-\d\d-\d\d[T ])?` + clock)

// entryNumber matches %p and %l in Cloud SQL's log_line_prefix, or the numbers for syslog.
var entryNumber = regexp.MustCompile(`\[(\d+)\]: \[(\d+)-(\d+)\] `)

// decide finds the order of the log, once. Processes do not write strictly in order, so the majority
// of the steps counts.
func (o *orderer) decide() {
	if o.decided || len(o.block) == 0 {
		return
	}
	o.decided = true
	var votes [3]int               // by record's time, line's time, and number; positive for newest first
	last := map[string][3]string{} // by source
	for _, it := range o.block {
		source, now := it.position()
		before := last[source]
		if now[2] != "" && !strings.HasPrefix(before[2], now[2][:10]) {
			before[2] = "" // of another process
		}
		for k := range now {
			if now[k] != "" && before[k] != "" {
				votes[k] += cmp.Compare(before[k], now[k])
			}
			before[k] = cmp.Or(now[k], before[k])
		}
		last[source] = before
	}
	first := o.block[0]
	vote := cmp.Or(votes[1], votes[0], votes[2])
	o.reverse = vote > 0 || (vote == 0 && first.Wrapped && isIndented(first.Text))
}

// position returns the source of an item, and three texts that grow within a source: the time of its
// record, the time in its line, and its number. Each may be "".
func (it logItem) position() (source string, at [3]string) {
	at[0] = strings.TrimSuffix(it.time, "Z")
	if it.Whole {
		return it.Source, at
	}
	line, _, _ := strings.Cut(it.Text[:min(len(it.Text), 400)], "\n")
	l := logLine{text: line, source: it.Source}
	l.cutPrefixes()
	prefix, severity, _ := cutSeverity(line)
	if n := entryNumber.FindStringSubmatch(prefix); n != nil {
		at[2] = fmt.Sprintf("%9s %19s %9s", n[1], n[2], n[3])
	}
	if severity == "" || !beginsEntry(l.text) { // a time in a statement does not count
		prefix = line[:len(line)-len(l.text)]
	}
	at[1] = timestamp.FindString(prefix)
	return l.source, at
}

// passBlock passes on the items in memory.
func (o *orderer) passBlock() error {
	if o.reverse {
		slices.Reverse(o.block)
	}
	for _, it := range o.block {
		if err := o.next(it); err != nil {
			return err
		}
	}
	o.block, o.size = nil, 0
	return nil
}

// saveBlock moves the items in memory to the file.
func (o *orderer) saveBlock() (err error) {
	if o.file == nil {
		o.file, err = os.CreateTemp("", "helios-route")
		if err != nil {
			return err
		}
		disk.RemoveFile(o.file.Name()) //nolint:errcheck // so that nothing remains after Ctrl-C; on Windows, close removes it
	}
	if err := gob.NewEncoder(o.file).Encode(o.block); err != nil {
		return err
	}
	end, err := o.file.Seek(0, io.SeekCurrent)
	o.block, o.size, o.ends = nil, 0, append(o.ends, end)
	return err
}

// finish passes on all items that remain.
func (o *orderer) finish() error {
	o.decide()
	err := o.passBlock()
	for bounds := append([]int64{0}, o.ends...); err == nil && len(bounds) > 1; bounds = bounds[:len(bounds)-1] {
		start, end := bounds[len(bounds)-2], bounds[len(bounds)-1]
		if err = gob.NewDecoder(io.NewSectionReader(o.file, start, end-start)).Decode(&o.block); err == nil {
			err = o.passBlock()
		}
	}
	return err
}

// close removes the file.
func (o *orderer) close() {
	if o.file != nil {
		o.file.Close()                 //nolint:errcheck // its content is not needed
		disk.RemoveFile(o.file.Name()) //nolint:errcheck // usually it is removed already
	}
}
