package router

import (
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
)

// leastMatches says, independently of the lexer, which texts each trait must cover.
var leastMatches = map[Trait]func(s *Statement) bool{
	MayEndReadOnly: func(s *Statement) bool {
		return writeWords.MatchString(s.SQL) || (s.TxControl && chainWord.MatchString(s.SQL))
	},
	NamesPrepared:      matches(`(?i)\bprepared\b`),
	NamesIsolation:     matches(`(?i)isolation`),
	NamesAdvisoryLock:  matches(`(?i)advisory_`),
	MaySetUnlisted:     matches(`(?i)set_config|\bset\s+(session\s+)?"?\w+"?\.`),
	MayShowLockTimeout: matches(`(?i)lock_timeout|pg_(show_all_)?settings|current_setting"?\s*\(\s*[^'\s]`),
	MaySilence: func(s *Statement) bool {
		return strings.Contains(levelWithWarnings.ReplaceAllString(strings.ToLower(s.SQL), ""), "client_min_messages")
	},
	SetsReadOnly: func(s *Statement) bool { return s.Count == 1 && s.TxControl && readOnlyMode.MatchString(s.SQL) },
}

var (
	writeWords        = regexp.MustCompile(`(?i)\bwrite\b|transaction_read_only|\breset\b|notify\b|\blo_?(creat|from|import|put|trunc|unlink|write)`)
	chainWord         = regexp.MustCompile(`(?i)\bchain\b`)
	levelWithWarnings = regexp.MustCompile(`client_min_messages\W*(to\W+)?(debug|log|info|notice|warning)`)
	readOnlyMode      = regexp.MustCompile(`(?i)^\s*(begin|start|set\s+transaction)\b[\w\s,]*\bread\s+only\b[\w\s,;]*$`)
)

func matches(pattern string) func(*Statement) bool {
	compiled := regexp.MustCompile(pattern)
	return func(s *Statement) bool { return compiled.MatchString(s.SQL) }
}

func checkLeastMatches(t *testing.T, sql string) {
	t.Helper()
	s := Classify(sql)
	for trait, must := range leastMatches {
		if must(s) && !s.Is(trait) {
			t.Errorf("%q lacks the trait %#x", sql, trait)
		}
	}
}

func TestTraitsAreFoundInStringsCommentsAndBlocks(t *testing.T) {
	parts := []string{
		"write", "RESET", "notify", "pg_notify", "lo_put", "lowrite", "transaction_read_only", "chain", "prepared", "Isolation", "advisory_",
		"set ", "SET SESSION ", "set_config", "app", "a1", "1", "client_min_messages", " to ", "debug5", "error", "current_setting",
		"lock_timeout", "pg_settings", "BEGIN ", "COMMIT ", "DO ", "SET TRANSACTION ", " read only",
		" ", " ", "\n", ".", ".", "(", "(", ")", "'", "'", `"`, `"`, "$$", "$a$", "--", "/*", "*/", "=", ",", ";", "e'", `\`, "é", "[", "_",
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range 30_000 {
		var text strings.Builder
		for range 1 + random.IntN(7) {
			text.WriteString(parts[random.IntN(len(parts))])
		}
		checkLeastMatches(t, text.String())
	}
}

func FuzzSearchedTraits(f *testing.F) {
	f.Add(`DO $$BEGIN SET "app".user = 'x'; PERFORM current_setting($1); SET client_min_messages TO 'debug5'; END$$`)
	f.Fuzz(func(t *testing.T, sql string) {
		if !strings.ContainsAny(sql, "\u017f\u212a\u0130") { // Go takes them for s, k and i, but PostgreSQL does not
			checkLeastMatches(t, sql)
		}
	})
}

func TestUsualStatementsLackTheSearchedTraits(t *testing.T) {
	for sql, want := range map[string]Trait{
		"SELECT writer, resets, lo_get(1) FROM chain":          0,
		"SELECT current_setting('app.user')":                   0,
		"UPDATE t SET a = b.c FROM b":                          0,
		"SET LOCAL client_min_messages TO 'warning'":           0,
		"SET client_min_messages = notice":                     0,
		"SET client_min_messages = error":                      MaySilence,
		"SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY": 0,
		"BEGIN -- read only":                                   0,
		"SET TRANSACTION SNAPSHOT 'read only'":                 0,
		"BEGIN /* report */ READ ONLY":                         SetsReadOnly,
		"COMMIT AND CHAIN":                                     MayEndReadOnly,
	} {
		for trait := range leastMatches {
			if got := Classify(sql).Is(trait); got != (trait == want) {
				t.Errorf("%q has the trait %#x: %t", sql, trait, got)
			}
		}
	}
}

func TestFingerprintsDifferOnlyOutsideComments(t *testing.T) {
	for name, tt := range map[string]struct {
		a, b string
		same bool
	}{
		"a comment at the end":   {"SELECT 1", "SELECT 1 /*traceparent='00-ab'*/", true},
		"a line in front":        {"-- it's 7\nSELECT 1", "/* 8 */ SELECT 1", true},
		"comments in the middle": {"SELECT /* a */ 1", "SELECT /* b /* c */ */ 1", true},
		"a comment without end":  {"SELECT 1 /*", "SELECT 1 --", true},
		"other constants":        {"SELECT pg_sleep(0) /* a */", "SELECT pg_sleep(9) /* a */", false},
		"a comment in a string":  {"SELECT $$/* a */$$", "SELECT $$/* b */$$", false},
	} {
		if got := Classify(tt.a).Fingerprint() == Classify(tt.b).Fingerprint(); got != tt.same {
			t.Errorf("%s: %q and %q have the same fingerprint: %t, want %t", name, tt.a, tt.b, got, tt.same)
		}
	}
}
