package advise

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"strconv"
	"strings"
)

var jsonArray = regexp.MustCompile(`^\[\s*(?:[{\["]|\]\s*$)`)

// isJSONDocument reports whether a file that begins with start is JSON, and does not have one object
// in each line. Lines are read one by one, because other programs may have written some of them.
func isJSONDocument(start string) bool {
	start = strings.TrimSpace(start)
	if !strings.HasPrefix(start, "{") {
		return jsonArray.MatchString(start)
	}
	for line := range strings.Lines(start) {
		if strings.HasPrefix(line, `{"`) && json.Valid([]byte(line)) {
			return false
		}
	}
	return strings.HasPrefix(strings.TrimSpace(start[1:]), `"`)
}

// readJSON passes on the records in a sequence of JSON values, at any depth.
func readJSON(in io.Reader, records *recordReader) error {
	w := jsonWalker{json.NewDecoder(in), records}
	w.UseNumber()
	records.json = true
	for {
		t, err := w.Token()
		if errors.Is(err, io.EOF) {
			return records.loki.finish(records.add)
		}
		if err == nil {
			err = w.element(t, record{}, 0)
		}
		if _, bad := errors.AsType[*json.SyntaxError](err); bad || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return fmt.Errorf("the JSON is invalid or cut short near byte %d: %w", w.InputOffset(), err)
		}
		if err != nil {
			return err
		}
	}
}

// readJSONLine passes on the items in a line with a JSON object. number is that of the line, or 0.
func readJSONLine(line string, number int, add func(logItem) error) error {
	var plain struct { // of jsonlog
		Time     string `json:"timestamp"`
		Session  string `json:"session_id"`
		Severity string `json:"error_severity"`
		Message  string `json:"message"`
	}
	err := json.Unmarshal([]byte(line), &plain)
	_, bad := errors.AsType[*json.SyntaxError](err)
	switch {
	case bad && json.Valid([]byte(strings.TrimRight(line, ",] "))): // an element of an array whose start is missing
		return readJSONLine(strings.TrimRight(line, ",] "), number, add)
	case bad:
		return &damagedError{number, line, err.Error()}
	case plain.Severity == "LOG" && plain.Session != "":
		return add(logItem{Text: plain.Message, Session: plain.Session, Whole: true, time: plain.Time})
	}
	return readJSON(strings.NewReader(line), &recordReader{add: add, mixed: true})
}

// A jsonWalker finds records. Each object in an array is one, with the fields of the objects in it.
// So is an array of plain values, or of the pairs of CloudWatch Logs Insights. Only one record at each
// depth is in memory.
type jsonWalker struct {
	*json.Decoder

	records *recordReader
}

// Limits of a record.
const (
	maxDepth  = 64
	maxFields = 1000
)

// element reads a value that begins with t. row is the record of the array around it.
func (w jsonWalker) element(t json.Token, row record, depth int) error {
	r := record{}
	if _, nested := t.(json.Delim); !nested {
		if text, is := t.(string); is && depth == 1 { // an array of lines
			return w.records.read(record{"message": text})
		}
		return w.value(t, strconv.Itoa(len(row)), row, depth)
	}
	if err := w.value(t, "", r, depth); err != nil {
		return err
	}
	if name := r["field"]; name != "" && len(r) == 2 {
		return w.value(r["value"], fieldName(name), row, depth)
	}
	return w.records.read(r)
}

// value adds the value that begins with t to r.
func (w jsonWalker) value(t json.Token, name string, r record, depth int) error {
	switch {
	case depth > maxDepth:
		return errors.New("the JSON is nested too deeply")
	case t == json.Delim('{'):
		return w.object(r, depth+1)
	case t == json.Delim('['):
		return w.array(depth + 1)
	case t != nil && len(r) < maxFields:
		r[name] = fmt.Sprint(t)
	}
	return nil
}

// object adds the fields of an object to r. Outer fields win over inner ones, except over those of
// PostgreSQL's own record.
func (w jsonWalker) object(r record, depth int) error {
	own := record{}
	for w.More() {
		key, err := w.Token()
		if err != nil {
			return err
		}
		t, err := w.Token()
		if err != nil {
			return err
		}
		into := own
		if t == json.Delim('{') {
			into = r
		}
		if err := w.value(t, fieldName(fmt.Sprint(key)), into, depth); err != nil {
			return err
		}
	}
	if r["error_severity"] != "" {
		maps.Copy(own, r)
	}
	maps.Copy(r, own)
	_, err := w.Token()
	return err
}

func (w jsonWalker) array(depth int) error {
	row := record{}
	for w.More() {
		t, err := w.Token()
		if err == nil {
			err = w.element(t, row, depth)
		}
		if err != nil {
			return err
		}
	}
	if _, err := w.Token(); err != nil {
		return err
	}
	return w.records.read(row)
}
