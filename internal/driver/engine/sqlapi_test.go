package engine_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/engine"
	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// answerEcho makes nodes answer "SELECT echo …" with the arguments as text.
func answerEcho(s *stage.Stage) {
	s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
		if !strings.HasPrefix(q.SQL, "SELECT echo") {
			return pgfake.Reply{}, false
		}
		r := pgfake.Reply{Rows: [][]any{nil}}
		for i := range strings.Count(q.SQL, "$") {
			r.Columns = append(r.Columns, pgfake.Column{Name: fmt.Sprint("e", i+1), OID: pgtype.TextOID})
			r.ParamOIDs = append(r.ParamOIDs, pgtype.TextOID)
			if q.Describing {
				continue
			}
			if q.Args[i].Data == nil {
				r.Rows[0] = append(r.Rows[0], nil)
			} else {
				r.Rows[0] = append(r.Rows[0], string(q.Args[i].Data))
			}
		}
		return r, true
	})
}

// everyType returns a row with columns of many PostgreSQL types. pgx does not know the type of the
// last column.
func everyType() pgfake.Reply {
	day := time.Date(2026, 11, 23, 0, 0, 0, 0, time.UTC)
	return pgfake.Reply{
		Columns: []pgfake.Column{
			{Name: "b", OID: pgtype.BoolOID},
			{Name: "i2", OID: pgtype.Int2OID},
			{Name: "i4", OID: pgtype.Int4OID},
			{Name: "i8", OID: pgtype.Int8OID},
			{Name: "f4", OID: pgtype.Float4OID},
			{Name: "f8", OID: pgtype.Float8OID},
			{Name: "t", OID: pgtype.TextOID},
			{Name: "y", OID: pgtype.ByteaOID},
			{Name: "d", OID: pgtype.DateOID},
			{Name: "tz", OID: pgtype.TimestamptzOID},
			{Name: "n", OID: pgtype.NumericOID},
			{Name: "v", OID: pgtype.VarcharOID},
			{Name: "x", OID: 99999},
		},
		Rows: [][]any{{
			true, int16(-2), int32(-4), int64(math.MinInt64), float32(1.5), 2.25, "täxt",
			[]byte{0, 1, 255},
			day,
			day.Add(time.Hour), "12.34", "v", "odd",
		}},
	}
}

func TestColumnsAreScannedAsTheirGoTypes(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Handle("SELECT * FROM types", everyType())
		for range 2 {
			var (
				b      bool
				i2     int16
				i4     int
				i8     int64
				f4     float32
				f8     float64
				t, n   string
				y      []byte
				d, tz  time.Time
				v, x   string
				anyway [13]any
			)
			must.OK(s.T, s.DB.QueryRow("SELECT * FROM types").Scan(&b, &i2, &i4, &i8, &f4, &f8, &t, &y, &d, &tz, &n, &v, &x))
			got := fmt.Sprintln(b, i2, i4, i8, f4, f8, t, slices.Equal(y, []byte{0, 1, 255}), d.Format(time.DateOnly), tz.UTC().Format(time.RFC3339), n, v, x)
			if want := "true -2 -4 -9223372036854775808 1.5 2.25 täxt true 2026-11-23 2026-11-23T01:00:00Z 12.34 v odd\n"; got != want {
				s.Errorf("got  %s\nwant %s", got, want)
			}
			into := make([]any, len(anyway))
			for i := range anyway {
				into[i] = &anyway[i]
			}
			must.OK(s.T, s.DB.QueryRow("SELECT * FROM types").Scan(into...))
			var types []string
			for _, v := range anyway {
				types = append(types, fmt.Sprintf("%T", v))
			}
			want := []string{"bool", "int64", "int64", "int64", "float64", "float64", "string", "[]uint8", "time.Time", "time.Time", "string", "string", "string"}
			if !slices.Equal(types, want) {
				s.Errorf("types of the values scanned into an any: %v, want %v", types, want)
			}
		}
	})
}

func TestColumnTypes(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Handle("SELECT * FROM types", everyType())
		rows, err := s.DB.Query("SELECT * FROM types")
		must.OK(s.T, err)
		defer rows.Close()
		types, err := rows.ColumnTypes()
		must.OK(s.T, err)
		want := []string{
			"b BOOL bool", "i2 INT2 int16", "i4 INT4 int32", "i8 INT8 int64", "f4 FLOAT4 float32", "f8 FLOAT8 float64",
			"t TEXT string", "y BYTEA []uint8", "d DATE time.Time", "tz TIMESTAMPTZ time.Time", "n NUMERIC float64", "v VARCHAR string", "x 99999 string",
		}
		for i, c := range types {
			if got := fmt.Sprintf("%s %s %v", c.Name(), c.DatabaseTypeName(), c.ScanType()); got != want[i] {
				s.Errorf("column %d is %s, want %s", i+1, got, want[i])
			}
		}
		if n, ok := types[6].Length(); !ok || n != math.MaxInt64 {
			s.Errorf("length of text = %d, %v", n, ok)
		}
		if _, ok := types[3].Length(); ok {
			s.Error("Length() of an int8 is ok, want not ok")
		}
		if _, _, ok := types[10].DecimalSize(); !ok {
			s.Error("DecimalSize() of a numeric is not ok")
		}
	})
}

// Rows that were read to their end have given their connection back. If another session then
// registers types on the connection, the column types of the rows must not change.
func TestColumnTypesDoNotChangeAfterTheRowsEnded(t *testing.T) {
	stage.Play(t, 1, stage.Rare+"&pool_max_conns=1", func(s *stage.Stage) {
		empty := everyType()
		empty.Rows = nil
		s.Handle("SELECT * FROM types", empty)
		rows, err := s.DB.Query("SELECT * FROM types")
		must.OK(s.T, err)
		defer rows.Close()
		conn := s.Session()
		defer conn.Close()
		err = conn.Raw(func(dc any) error {
			c, err := dc.(*helios.Conn).PgxConn(s.Context())
			if err != nil {
				return err
			}
			c.TypeMap().RegisterType(&pgtype.Type{Name: "registered", OID: 99999, Codec: pgtype.TextCodec{}})
			return nil
		})
		must.OK(s.T, err)
		types, err := rows.ColumnTypes()
		must.OK(s.T, err)
		if got := types[len(types)-1].DatabaseTypeName(); got != "99999" {
			s.Errorf("the type is %s, want 99999", got)
		}
	})
}

func TestNULLIsScannedAsNil(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		reply := everyType()
		reply.Rows = [][]any{make([]any, len(reply.Columns))}
		s.Handle("SELECT * FROM nulls", reply)
		var (
			b  sql.NullBool
			i2 sql.Null[int16]
			i4 *int
			i8 sql.NullInt64
			f4 *float32
			f8 sql.NullFloat64
			t  sql.NullString
			y  []byte
			d  sql.NullTime
			tz *time.Time
			n  *string
			v  any
			x  sql.RawBytes
		)
		rows, err := s.DB.Query("SELECT * FROM nulls")
		must.OK(s.T, err)
		defer rows.Close()
		for rows.Next() {
			must.OK(s.T, rows.Scan(&b, &i2, &i4, &i8, &f4, &f8, &t, &y, &d, &tz, &n, &v, &x))
			hasNumber := i2.Valid || i4 != nil || i8.Valid || f4 != nil || f8.Valid
			hasTime := d.Valid || tz != nil
			hasOther := t.Valid || y != nil || n != nil || v != nil || x != nil
			if b.Valid || hasNumber || hasTime || hasOther {
				s.Error("NULL was scanned as a value")
			}
		}
		if err := rows.Err(); err != nil {
			s.Error(err)
		}
		if err := s.DB.QueryRow("SELECT * FROM nulls").Scan(new(bool)); err == nil {
			s.Error("NULL was scanned into a bool without an error")
		}
	})
}

// celsius implements driver.Valuer.
type celsius float64

func (c celsius) Value() (driver.Value, error) { return fmt.Sprintf("%g°", float64(c)), nil }

func TestArgumentsMayHaveAnyTypeOfPgx(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		answerEcho(s)
		text := "now"
		for name, tt := range map[string]struct {
			arg  any
			want sql.NullString
		}{
			"a string":            {"täxt", sql.NullString{String: "täxt", Valid: true}},
			"an empty string":     {"", sql.NullString{Valid: true}},
			"nil":                 {nil, sql.NullString{}},
			"a driver.Valuer":     {celsius(21.5), sql.NullString{String: "21.5°", Valid: true}},
			"a valid sql.Null":    {sql.Null[string]{V: "v", Valid: true}, sql.NullString{String: "v", Valid: true}},
			"an invalid sql.Null": {sql.Null[string]{}, sql.NullString{}},
			"a NullString":        {sql.NullString{String: "n", Valid: true}, sql.NullString{String: "n", Valid: true}},
			"a pointer":           {&text, sql.NullString{String: "now", Valid: true}},
			"a nil pointer":       {(*string)(nil), sql.NullString{}},
			"a pgtype":            {pgtype.Text{String: "p", Valid: true}, sql.NullString{String: "p", Valid: true}},
			"bytes":               {[]byte("b"), sql.NullString{String: "b", Valid: true}},
		} {
			if got := stage.One[sql.NullString](s, s.Context(), s.DB, "SELECT echo($1)", tt.arg); got != tt.want {
				s.Errorf("%s: the server was sent %v, want %v", name, got, tt.want)
			}
		}
	})
}

func TestQueryOptionsOfPgxWork(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		answerEcho(s)
		for _, mode := range []pgx.QueryExecMode{
			pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
			pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
		} {
			for range 2 {
				if got := stage.One[string](s, s.Context(), s.DB, "SELECT echo($1)", mode, "a"); got != "a" {
					s.Errorf("%v: got %q, want a", mode, got)
				}
			}
			s.Exec(s.Context(), s.DB, stage.Insert, mode)
		}
		if got := stage.One[string](s, s.Context(), s.DB, "SELECT echo(@name)", pgx.NamedArgs{"name": "b"}); got != "b" {
			s.Errorf("NamedArgs: got %q, want b", got)
		}
		if got := stage.One[string](s, s.Context(), s.DB, "SELECT echo(@name)", pgx.QueryExecModeExec, pgx.NamedArgs{"name": "c"}); got != "c" {
			s.Errorf("a mode and NamedArgs: got %q, want c", got)
		}
		s.Handle("SELECT * FROM types", everyType())
		row := make([]any, 13)
		into := make([]any, 13)
		for i := range row {
			into[i] = &row[i]
		}
		if err := s.DB.QueryRow("SELECT * FROM types", pgx.QueryResultFormats{pgtype.TextFormatCode}).Scan(into...); err != nil {
			s.Errorf("text formats: %v", err)
		} else if row[3] != int64(math.MinInt64) || row[0] != true {
			s.Errorf("text formats: got %v", row)
		}
		if err := s.DB.QueryRow("SELECT * FROM types", pgx.QueryResultFormatsByOID{pgtype.Int8OID: pgtype.BinaryFormatCode}).Scan(into...); err != nil {
			s.Errorf("formats by OID: %v", err)
		} else if row[3] != int64(math.MinInt64) || row[1] != int64(-2) {
			s.Errorf("formats by OID: got %v", row)
		}
		stage.One[bool](s, s.Context(), s.DB, "SELECT pg_is_in_recovery()")
	})
}

func TestASingleStatementNeverUsesTheSimpleProtocol(t *testing.T) {
	for name, args := range map[string][]any{
		"without arguments": nil, "asked for": {pgx.QueryExecModeSimpleProtocol},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 1, stage.Rare+"&default_query_exec_mode=simple_protocol", func(s *stage.Stage) {
				for _, text := range []string{stage.Insert, stage.Where, "CREATE TABLE u (v int)"} {
					s.Exec(s.Context(), s.DB, text, args...)
					before := s.Node(1).Counters()
					s.Exec(s.Context(), s.DB, text, args...)
					if after := s.Node(1).Counters(); after.Parses == before.Parses {
						s.Errorf("%s was not parsed: it was sent with the simple protocol", text)
					}
				}
			})
		})
	}
}

func TestSeveralStatementsHaveSeveralResults(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		rows, err := s.DB.Query("SELECT 1 AS a; SELECT 2 AS b, 3 AS c; " + stage.Where)
		must.OK(s.T, err)
		var got []string
		for {
			columns, err := rows.Columns()
			must.OK(s.T, err)
			for rows.Next() {
				row := make([]any, len(columns))
				into := make([]any, len(columns))
				for i := range row {
					into[i] = &row[i]
				}
				must.OK(s.T, rows.Scan(into...))
				got = append(got, fmt.Sprint(columns, row))
			}
			if !rows.NextResultSet() {
				break
			}
		}
		if err := errors.Join(rows.Err(), rows.Close()); err != nil {
			s.Error(err)
		}
		if want := []string{"[a] [1]", "[b c] [2 3]", "[column1] [n2]"}; !slices.Equal(got, want) {
			s.Errorf("got %v, want %v", got, want)
		}
		if _, err := s.DB.Exec("SELECT 1; SELECT $1::int", 1); err == nil || errors.As(err, new(*pgconn.PgError)) {
			s.Errorf("several statements with arguments = %v, want an error of the driver", err)
		}
		rows, err = s.DB.Query("SELECT 1; SELECT 2")
		must.OK(s.T, err)
		if err := rows.Close(); err != nil { // before the second result was read
			s.Errorf("Close() = %v", err)
		}
		s.Node(2).Inject("SELECT 5", 1, pgfake.Fail("22012", "division by zero"))
		rows, err = s.DB.Query("SELECT 4; SELECT 5")
		if err == nil {
			for rows.Next() || rows.NextResultSet() {
			}
			err = rows.Err()
			rows.Close()
		}
		s.WantCode("the second statement", err, "22012")
	})
}

func TestAnErrorInALaterStatementIsReturned(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		s.Node(1).Inject("UPDATE*", 0, pgfake.Fail("23505", "duplicate"))
		_, err := s.DB.Exec(stage.Insert + "; UPDATE t SET v = 1")
		s.WantCode("Exec", err, "23505")
		s.Exec(s.Context(), s.DB, stage.Insert)
	})
}

func TestRowsMayBeClosedEarly(t *testing.T) {
	stage.Play(t, 2, stage.Rare+"&pool_max_conns=1", func(s *stage.Stage) {
		reply := pgfake.Reply{Columns: []pgfake.Column{{Name: "v", OID: pgtype.Int8OID}}}
		for i := range 1000 {
			reply.Rows = append(reply.Rows, []any{i})
		}
		s.Handle("SELECT v FROM many", reply)
		s.Handle(stage.Returning, reply)
		for range 3 {
			for _, text := range []string{"SELECT v FROM many", stage.Returning} {
				before := s.Node(1).Position().LSN
				rows, err := s.DB.Query(text)
				must.OK(s.T, err)
				if !rows.Next() {
					s.Error("no row")
				}
				if err := rows.Close(); err != nil {
					s.Errorf("Close() = %v", err)
				}
				if committed := s.Node(1).Position().LSN > before; committed != (text == stage.Returning) {
					s.Errorf("%s: committed = %v", text, committed)
				}
			}
		}
		for _, node := range s.Nodes() {
			if got := node.Counters().Opened; got > 1 {
				s.Errorf("%d connections to %s, want 1", got, node.Name)
			}
		}
	})
}

func TestASessionMayHaveSeveralOpenRowsUnlessItIsPinned(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		conn := s.Session()
		first, err := conn.QueryContext(s.Context(), stage.Where)
		must.OK(s.T, err)
		second, err := conn.QueryContext(s.Context(), stage.Where)
		if err != nil {
			s.Fatalf("the second Query = %v", err)
		}
		for _, rows := range []*sql.Rows{first, second} {
			if !rows.Next() {
				s.Error("no row")
			}
		}
		if err := errors.Join(first.Close(), second.Close()); err != nil {
			s.Error(err)
		}
		s.Exec(s.Context(), conn, "SET application_name = 'mine'")
		first, err = conn.QueryContext(s.Context(), stage.Where)
		must.OK(s.T, err)
		if _, err := conn.ExecContext(s.Context(), stage.Insert); !errors.Is(err, engine.ErrBusy) {
			s.Errorf("Exec while rows are open on a pinned session = %v, want %v", err, engine.ErrBusy)
		}
		if err := first.Close(); err != nil {
			s.Error(err)
		}
		s.Exec(s.Context(), conn, stage.Insert)
		s.Finish(conn)
	})
}

func TestAStatementOutlivesItsSession(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		conn := s.Session()
		ofConn, err := conn.PrepareContext(s.Context(), stage.Where)
		must.OK(s.T, err)
		if err := ofConn.QueryRow().Scan(new(string)); err != nil {
			s.Error(err)
		}
		stmt := prepare(s, stage.Insert)
		s.Finish(conn)
		if _, err := stmt.Exec(); err != nil {
			s.Error(err)
		}
		tx, err := s.DB.Begin()
		must.OK(s.T, err)
		if _, err := tx.Stmt(stmt).Exec(); err != nil {
			s.Error(err)
		}
		commit(s, tx)
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		time.Sleep(3 * time.Second)
		if _, err := stmt.Exec(); err != nil {
			s.Errorf("after a failover: %v", err)
		}
		s.WantExecuted(stage.Insert, "n1", "n1", "n2")
		if err := stmt.Close(); err != nil {
			s.Error(err)
		}
	})
}

func TestNoRowsAndRowsAffected(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		s.Handle("SELECT v FROM empty", pgfake.Reply{Columns: []pgfake.Column{{Name: "v", OID: pgtype.Int8OID}}})
		err := s.DB.QueryRow("SELECT v FROM empty").Scan(new(int))
		s.WantError("QueryRow without a row", err, sql.ErrNoRows)
		for tag, want := range map[string]int64{"INSERT 0 3": 3, "UPDATE 12345": 12345, "DELETE 0": 0, "SELECT 2": 2, "CREATE TABLE": 0} {
			s.Handle("UPDATE counted*", pgfake.Reply{Tag: tag})
			res, err := s.DB.Exec("UPDATE counted SET v = 1")
			must.OK(s.T, err)
			if n, err := res.RowsAffected(); err != nil || n != want {
				s.Errorf("RowsAffected() after %q = %d, %v, want %d", tag, n, err, want)
			}
			if _, err := res.LastInsertId(); err == nil {
				s.Error("LastInsertId() returned no error")
			}
		}
	})
}

func TestInvalidArgumentsAreNotSent(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		answerEcho(s)
		for name, args := range map[string][]any{
			"too few": {}, "too many": {1, 2}, "not encodable": {make(chan int)}, "an empty Option": {helios.Option{}},
		} {
			_, err := s.DB.Exec("SELECT echo($1)", args...)
			if err == nil || errors.As(err, new(*pgconn.PgError)) {
				s.Errorf("%s: %v, want an error of the driver", name, err)
			}
		}
		if got := s.Tried("SELECT echo($1)"); got != 0 {
			s.Errorf("%d statements were executed", got)
		}
		if got := stage.One[string](s, s.Context(), s.DB, "SELECT echo($1)", "a"); got != "a" {
			s.Errorf("after the errors, SELECT echo returned %q, want a", got)
		}
		tx, err := s.DB.Begin()
		must.OK(s.T, err)
		if _, err := tx.Exec("SELECT echo($1)"); err == nil {
			s.Error("too few arguments in a transaction: no error")
		}
		s.Exec(s.Context(), tx, stage.Insert)
		commit(s, tx)
		s.WantExecuted(stage.Insert, "n1")
	})
}

// The options of a call must not apply to the next call, even if the call failed in
// database/sql or in a driver that wraps this one.
func TestOptionsOfAFailedCallDoNotApplyToTheNext(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for name, call := range map[string]func(s *stage.Stage, conn *sql.Conn) error{
		"an empty Option": func(s *stage.Stage, conn *sql.Conn) error {
			_, err := conn.ExecContext(s.Context(), stage.Where, helios.OnPrimary, helios.Option{})
			s.WantError("an empty Option", err, engine.ErrEmptyOption)
			return err
		},
		"an argument with an invalid name": func(s *stage.Stage, conn *sql.Conn) error {
			_, err := conn.ExecContext(s.Context(), stage.Where, helios.OnPrimary, sql.Named("1", 1))
			return err
		},
		"the same in Query": func(s *stage.Stage, conn *sql.Conn) error {
			return conn.QueryRowContext(s.Context(), stage.Where, helios.OnPrimary, sql.Named("1", 1)).Scan(new(string))
		},
		"the same with a prepared statement": func(s *stage.Stage, conn *sql.Conn) error {
			stmt, err := conn.PrepareContext(s.Context(), stage.Where)
			must.OK(s.T, err)
			defer stmt.Close()
			return stmt.QueryRowContext(s.Context(), helios.OnPrimary, sql.Named("1", 1)).Scan(new(string))
		},
		"an argument that has no encoding": func(s *stage.Stage, conn *sql.Conn) error {
			_, err := conn.ExecContext(s.Context(), "SELECT echo($1)", helios.OnPrimary, make(chan int))
			return err
		},
		"a wrong number of arguments": func(s *stage.Stage, conn *sql.Conn) error {
			_, err := conn.ExecContext(s.Context(), "SELECT echo($1)", helios.OnPrimary, 1, 2)
			return err
		},
		"a context that has ended": func(_ *stage.Stage, conn *sql.Conn) error {
			_, err := conn.ExecContext(ended, stage.Where, helios.OnPrimary)
			return err
		},
		"a wrapper that cancels the call": func(_ *stage.Stage, conn *sql.Conn) error {
			return conn.Raw(func(dc any) error {
				err := dc.(driver.NamedValueChecker).CheckNamedValue(&driver.NamedValue{Ordinal: 1, Value: helios.OnPrimary})
				return errors.Join(err, errors.New("cancelled by the wrapper"))
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				answerEcho(s)
				conn := s.Session()
				if err := call(s, conn); err == nil {
					s.Error("the call did not fail, so the test shows nothing")
				}
				wantRead(s.Context(), s, conn, "the next call", "n2")
				s.Finish(conn)
			})
		})
	}
}

func TestTransactionOptionsAreSentWithBegin(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		for _, tt := range []struct {
			opts sql.TxOptions
			want string
		}{
			{sql.TxOptions{}, "BEGIN"},
			{sql.TxOptions{Isolation: sql.LevelReadUncommitted}, "BEGIN ISOLATION LEVEL READ UNCOMMITTED"},
			{sql.TxOptions{Isolation: sql.LevelReadCommitted, ReadOnly: true}, "BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY"},
			{sql.TxOptions{Isolation: sql.LevelSnapshot}, "BEGIN ISOLATION LEVEL REPEATABLE READ"},
			{sql.TxOptions{Isolation: sql.LevelRepeatableRead}, "BEGIN ISOLATION LEVEL REPEATABLE READ"},
			{sql.TxOptions{Isolation: sql.LevelSerializable}, "BEGIN ISOLATION LEVEL SERIALIZABLE"},
		} {
			s.ResetLog()
			tx, err := s.DB.BeginTx(s.Context(), &tt.opts)
			must.OK(s.T, err)
			s.ReadNode(s.Context(), tx)
			commit(s, tx)
			s.WantExecuted(tt.want, "n1")
		}
		for _, level := range []sql.IsolationLevel{sql.LevelLinearizable, sql.LevelWriteCommitted, 99} {
			if tx, err := s.DB.BeginTx(s.Context(), &sql.TxOptions{Isolation: level}); err == nil {
				s.Errorf("isolation level %v was accepted; Rollback() = %v", level, tx.Rollback())
			}
		}
	})
}

func TestAWriteInAReadOnlyTransactionIsRefusedByTheServer(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		tx, err := s.DB.BeginTx(s.Context(), &sql.TxOptions{ReadOnly: true})
		must.OK(s.T, err)
		_, err = tx.Exec(stage.Insert)
		s.WantCode("Exec", err, fault.CodeReadOnly)
		if err := tx.Rollback(); err != nil {
			s.Error(err)
		}
		s.WantExecuted(stage.Insert)
		s.WantHealthy()
	})
}

func TestClusterOfReturnsTheClusterOfTheDB(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		if got, err := helios.ClusterOf(s.DB); err != nil || got != s.Driver {
			s.Errorf("ClusterOf() = %p, %v, want %p", got, err, s.Driver)
		}
		if got := reflect.TypeOf(s.DB.Driver()); got != reflect.TypeFor[helios.Driver]() {
			s.Errorf("Driver() is a %v", got)
		}
	})
	for _, name := range []string{"helios", "postgres-helios"} {
		if !slices.Contains(sql.Drivers(), name) {
			t.Errorf("no driver is registered as %q", name)
		}
	}
}

func TestAfterConnectRunsAgainAfterAReset(t *testing.T) {
	hook := helios.WithAfterConnect(func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "SET application_name = 'hooked'")
		return err
	})
	stage.Play(t, 1, stage.Rare+"&pool_max_conns=1", func(s *stage.Stage) {
		if got := stage.One[string](s, s.Context(), s.DB, "SHOW application_name"); got != "hooked" {
			s.Errorf("application_name = %q, want hooked", got)
		}
		conn := s.Session()
		s.Exec(s.Context(), conn, "SET application_name = 'mine'")
		s.Finish(conn)
		if got := stage.One[string](s, s.Context(), s.DB, "SHOW application_name"); got != "hooked" {
			s.Errorf("after a reset application_name = %q, want hooked", got)
		}
		conn = s.Session()
		defer s.Finish(conn)
		if err := conn.Raw(func(dc any) error {
			_, err := dc.(*helios.Conn).PgxConn(s.Context())
			return err
		}); err != nil {
			s.Fatal(err)
		}
		if got := stage.One[string](s, s.Context(), conn, "SHOW application_name"); got != "hooked" {
			s.Errorf("on a connection that was lent to the application, application_name = %q, want hooked", got)
		}
	}, hook)
}

func TestNoticesAreGivenToTheHandler(t *testing.T) {
	var told []string
	handler := helios.WithOnNotice(func(_ *pgconn.PgConn, n *pgconn.Notice) { told = append(told, n.Message) })
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		s.Node(1).Inject(stage.Insert, 1, pgfake.Fault{Notices: []pgfake.Error{{Severity: "NOTICE", Code: "00000", Message: "hello"}}})
		s.Exec(s.Context(), s.DB, stage.Insert)
		synctest.Wait()
		if !slices.Equal(told, []string{"hello"}) {
			s.Errorf("the handler got %q, want hello", told)
		}
	}, handler)
}

func TestNothingIsSentForACancelledContext(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		ctx, cancel := context.WithCancel(s.Context())
		cancel()
		for _, text := range []string{stage.Where, stage.Insert} {
			_, err := s.DB.ExecContext(ctx, text)
			s.WantError("Exec", err, context.Canceled)
		}
		if _, err := s.DB.BeginTx(ctx, nil); !errors.Is(err, context.Canceled) {
			s.Errorf("BeginTx = %v", err)
		}
		if got := s.Trips(); got != 0 {
			s.Errorf("%d round trips", got)
		}
	})
}
