package pgcanned

import (
	"encoding/binary"
	"regexp"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"
)

// ID and Name are the values in the only row of every table.
const (
	ID   = 1
	Name = "Ada Lovelace"
)

// statement is a parsed text with the constant parts of its answer.
type statement struct {
	unknown  string // the error if the statement is not supported, or ""
	kind     kind
	verb     string   // first word, in capitals
	params   int      // number of parameters
	columns  []column // for a statement that reads
	rows     int      // number of returned rows
	takes    []byte   // ParameterDescription message
	returns  []byte   // RowDescription message with all formats text, or NoData
	formatAt []int    // positions of the columns' format bytes in the RowDescription message
	tag      []byte   // CommandComplete message
}

// kind is the effect of a statement on its session.
type kind uint8

const (
	other kind = iota // no effect on later answers
	reads
	writes
	opens
	commits
	rollsBack
)

// kinds maps the first word of a statement to its kind.
var kinds = map[string]kind{
	"SELECT": reads, "SHOW": reads,
	"INSERT": writes, "UPDATE": writes, "DELETE": writes, "CREATE": writes, "DROP": writes, "TRUNCATE": writes,
	"BEGIN": opens, "START": opens,
	"COMMIT": commits, "END": commits,
	"ROLLBACK": rollsBack, "ABORT": rollsBack,
	"": other, "SET": other, "RESET": other, "CLOSE": other, "LISTEN": other, "UNLISTEN": other,
	"DISCARD": other, "DEALLOCATE": other,
}

// rolledBack is the answer to a COMMIT of a failed transaction.
var rolledBack = message(nil, 'C', "ROLLBACK")

const binaryFormat = 1

var (
	comment   = regexp.MustCompile(`--[^\n]*|(?s:/\*.*?\*/)`)
	space     = regexp.MustCompile(`\s+`)
	parameter = regexp.MustCompile(`\$(\d+)`)
	limit     = regexp.MustCompile(` LIMIT (\d+)$`)
	numbers   = regexp.MustCompile(`\bid = \$(\d+)`) // parameters that are compared with id, the only column of numbers
)

// compile parses a text with one or several statements. Quoted text must not contain semicolons.
func compile(text string) []*statement {
	text = strings.TrimRight(strings.TrimSpace(comment.ReplaceAllString(text, " ")), "; ")
	var statements []*statement
	for part := range strings.SplitSeq(text, ";") {
		part = strings.ReplaceAll(space.ReplaceAllString(strings.TrimSpace(part), " "), "pg_catalog.", "")
		statements = append(statements, compileOne(part))
	}
	return statements
}

// compileOne parses one statement.
func compileOne(sql string) *statement {
	verb, rest, _ := strings.Cut(sql, " ")
	st := &statement{verb: strings.ToUpper(verb), rows: 1}
	if strings.HasPrefix(sql, "WITH asked AS") || strings.HasPrefix(sql, "SELECT set_config('helios.path'") || strings.HasPrefix(sql, "SELECT current_schemas(true)") {
		st.verb = "SET" // the driver asks the catalog, which is empty
	}
	var known bool
	st.kind, known = kinds[st.verb]
	if !known {
		st.unknown = "pgcanned does not know the statement " + sql
		return st
	}
	st.takeParameters(sql)
	switch st.verb {
	case "":
		st.tag = message(nil, 'I')
	case "SHOW":
		st.addColumn("current_setting('" + rest + "')")
		st.tag = message(nil, 'C', "SHOW")
	case "SELECT":
		st.takeSelect(rest)
		st.tag = message(nil, 'C', "SELECT "+strconv.Itoa(st.rows))
	case "INSERT":
		st.tag = message(nil, 'C', "INSERT 0 1")
	case "UPDATE", "DELETE":
		st.tag = message(nil, 'C', st.verb+" 1")
	default:
		st.tag = message(nil, 'C', st.verb)
	}
	st.describe()
	return st
}

// takeParameters finds the statement's parameters and their types.
func (st *statement) takeParameters(sql string) {
	for _, m := range parameter.FindAllStringSubmatch(sql, -1) {
		n, _ := strconv.Atoi(m[1]) // the pattern allows only digits
		st.params = max(st.params, n)
	}
	oids := make([]uint32, st.params)
	for i := range oids {
		oids[i] = pgtype.TextOID
	}
	for _, m := range numbers.FindAllStringSubmatch(sql, -1) {
		n, _ := strconv.Atoi(m[1])
		oids[n-1] = pgtype.Int4OID
	}
	dst, at := open(nil, 't')
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(oids)))
	for _, oid := range oids {
		dst = binary.BigEndian.AppendUint32(dst, oid)
	}
	st.takes = shut(dst, at)
}

// takeSelect finds the columns of a SELECT. Every SELECT returns the same row, whatever the table
// is. With a LIMIT, it returns the row as many times as the LIMIT allows.
func (st *statement) takeSelect(rest string) {
	list, from := cutOutside(rest, " FROM ")
	if m := limit.FindStringSubmatch(from); m != nil {
		st.rows, _ = strconv.Atoi(m[1])
	}
	for more := true; more; more = list != "" {
		var expression string
		expression, list = cutOutside(list, ",")
		st.addColumn(expression)
	}
}

// addColumn adds the column for an expression to the statement's row.
func (st *statement) addColumn(expression string) {
	expression = strings.TrimSpace(expression)
	c, ok := columnOf(expression)
	if !ok && st.unknown == "" {
		st.unknown = "pgcanned does not know the expression " + expression
	}
	st.columns = append(st.columns, c)
}

// cutOutside cuts text around the first sep that is not in parentheses.
func cutOutside(text, sep string) (before, after string) {
	depth := 0
	for i, r := range text {
		switch {
		case r == '(':
			depth++
		case r == ')':
			depth--
		case depth == 0 && strings.HasPrefix(text[i:], sep):
			return text[:i], text[i+len(sep):]
		}
	}
	return text, ""
}

// describe prepares the description of the statement's row.
func (st *statement) describe() {
	if len(st.columns) == 0 {
		st.returns = message(nil, 'n')
		return
	}
	dst, at := open(nil, 'T')
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(st.columns)))
	for _, c := range st.columns {
		dst = append(append(dst, c.name...), 0)
		dst = append(dst, 0, 0, 0, 0, 0, 0) // no table column
		dst = binary.BigEndian.AppendUint32(dst, c.oid)
		dst = binary.BigEndian.AppendUint16(dst, uint16(c.size))
		dst = append(dst, 0xff, 0xff, 0xff, 0xff, 0, 0) // no type modifier; text format
		st.formatAt = append(st.formatAt, len(dst)-1)
	}
	st.returns = shut(dst, at)
}
