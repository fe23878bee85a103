package cli

import (
	"encoding/json"
	"io"
	"os"
	"slices"
	"strings"
	"unicode/utf8"
)

// A Shade is the colour or style of a cell on a terminal.
type Shade string

// Shades, as SGR parameters.
const (
	Plain Shade = ""
	Bold  Shade = "1"
	Good  Shade = "32"
	Warn  Shade = "33"
	Bad   Shade = "31"
	Dim   Shade = "2"
)

// Cell is one field of a table.
type Cell struct {
	Text  string
	Shade Shade
}

// Table is a table with aligned columns.
type Table struct {
	head []string
	rows [][]Cell
}

// NewTable returns an empty table with the given columns.
func NewTable(head ...string) *Table { return &Table{head: head} }

// Add appends a row.
func (t *Table) Add(cells ...Cell) { t.rows = append(t.rows, cells) }

// Write writes the table with aligned columns. It uses colours if [Colourful] permits them.
func (t *Table) Write(w io.Writer) error {
	colours := Colourful(w)
	widths := make([]int, len(t.head))
	lines := [][]Cell{headCells(t.head)}
	for _, row := range t.rows {
		row = slices.Clone(row)
		for i := range row {
			row[i].Text = Printable(row[i].Text)
		}
		lines = append(lines, row)
	}
	for _, line := range lines {
		for i, c := range line {
			widths[i] = max(widths[i], utf8.RuneCountInString(c.Text))
		}
	}
	for _, line := range lines {
		var b strings.Builder
		for i, c := range line {
			b.WriteString(Paint(c.Text, c.Shade, colours))
			if i < len(line)-1 {
				b.WriteString(strings.Repeat(" ", widths[i]-utf8.RuneCountInString(c.Text)+2))
			}
		}
		if _, err := io.WriteString(w, strings.TrimRight(b.String(), " ")+"\n"); err != nil {
			return err
		}
	}
	return nil
}

// headCells returns the row with the column names.
func headCells(head []string) []Cell {
	var cells []Cell
	for _, text := range head {
		cells = append(cells, Cell{Text: text, Shade: Dim})
	}
	return cells
}

// Paint adds a shade to text if colours is true.
func Paint(text string, s Shade, colours bool) string {
	if s == Plain || !colours || text == "" {
		return text
	}
	return "\x1b[" + string(s) + "m" + text + "\x1b[0m"
}

// Colourful reports whether w is a terminal and colours are not disabled
// (https://no-color.org).
func Colourful(w io.Writer) bool {
	file, ok := w.(*os.File)
	return ok && IsTerminal(file) && os.Getenv("NO_COLOR") == ""
}

// WriteJSON writes v as indented JSON.
func WriteJSON(w io.Writer, v any) error {
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ")
	return encoder.Encode(v)
}

// IsTerminal reports whether file is a terminal on which a line can be overwritten.
func IsTerminal(file *os.File) bool {
	info, err := file.Stat()
	term := os.Getenv("TERM")
	return err == nil && info.Mode()&os.ModeCharDevice != 0 && term != "" && term != "dumb"
}
