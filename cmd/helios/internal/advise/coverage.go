package advise

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/heliosdb/helios/router"
)

// coverage collects the signs that a log has only some of the application's statements.
type coverage struct {
	timed, untimed int     // statements with and without a duration
	reads          int     // statements that log_statement = 'mod' would omit
	untimedReads   int     // only log_statement = 'all' logs them
	fastest        float64 // the shortest duration, in milliseconds
	translated     int     // statements in another language than English
}

// add records a statement, and the message that has reported it.
func (c *coverage) add(m logMessage, stmt *router.Statement) {
	reads := stmt.Count > 0 && (stmt.Class < router.Write || stmt.Verb == "SELECT")
	if reads {
		c.reads++
	}
	rest, timed := strings.CutPrefix(m.text, "duration: ")
	number, _, _ := strings.Cut(rest, " ")
	ms, err := strconv.ParseFloat(number, 64)
	if !timed || err != nil {
		c.untimed++
		if reads {
			c.untimedReads++
		}
		return
	}
	c.timed++
	if c.timed == 1 || ms < c.fastest {
		c.fastest = ms
	}
}

// notes returns a sentence for each sign.
func (c *coverage) notes() (notes []string) {
	switch {
	case c.timed > 0 && c.fastest >= 1 && c.untimedReads == 0: // log_min_duration_statement is in whole milliseconds
		notes = append(notes, fmt.Sprintf("The log may have only slow statements: the shortest duration is %.0f ms. Set log_min_duration_statement = 0 on the server to have all.", c.fastest))
	case c.timed+c.untimed > 0 && c.reads == 0:
		notes = append(notes, "The log may have only writes, as with log_statement = 'mod' or 'ddl'. Set log_statement = 'all' on the server to have the reads too.")
	}
	if c.translated > 0 {
		notes = append(notes, fmt.Sprintf("Statements in entries that are not in English are not counted: %d. Set lc_messages = 'C' on the server, also for each role and database.", c.translated))
	}
	return notes
}

// translatedStatement matches the messages for a statement in the languages of PostgreSQL's po files.
var translatedStatement = regexp.MustCompile(`^(?:[^:]{1,30}: [\d.]+ \S+ +)?(?:` +
	`(?:Anweisung|sentencia|instruction |istruzione|文|ოპერატორი|გამოსახულება|명령 구문|оператор|sats|语句)|` +
	`(?:Ausführen|ejecutar|exécute|esecuzione di|実行|გაშვება|쿼리실행|выполнение|kör|виконувати|执行) ?[^\s:]+): `)
