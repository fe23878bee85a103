package engine

import (
	"strings"
	"testing"

	"github.com/heliosdb/helios/router"
)

func TestATransactionHasWrittenUnlessTheServerPreventsIt(t *testing.T) {
	for texts, want := range map[string]bool{
		"BEGIN|SELECT 1|SAVEPOINT a|SET LOCAL x.y = 1|ROLLBACK TO a":                           false,
		"START TRANSACTION READ ONLY, DEFERRABLE;|DECLARE c CURSOR FOR TABLE t|FETCH 1 FROM c": false,
		"BEGIN|SET TRANSACTION READ ONLY|SAVEPOINT a|ROLLBACK TO a|CLOSE c":                    false,
		"BEGIN|CLOSE c":                                                     true,
		"BEGIN /* READ ONLY */|CLOSE c":                                     true,
		"BEGIN|UPDATE t SET a = 1|SET TRANSACTION READ ONLY":                true,
		"BEGIN|SAVEPOINT a|SET TRANSACTION READ ONLY|ROLLBACK TO a|CLOSE c": true,
		"BEGIN READ ONLY|SET TRANSACTION READ /* */ WRITE|CLOSE c":          true,
		"BEGIN READ ONLY|SET transaction_read_only = off|CLOSE c":           true,
		"BEGIN READ ONLY|COMMIT; BEGIN|CLOSE c":                             true,
		"BEGIN READ ONLY|SELECT pg_notify('a', '')":                         true,
		"BEGIN READ ONLY|SELECT f()":                                        true,
		"BEGIN READ ONLY|DECLARE c CURSOR FOR SELECT f()":                   true,
		"BEGIN READ ONLY|UPDATE t SET a = 1":                                true,
		"BEGIN READ ONLY|ROLLBACK AND CHAIN|CLOSE c":                        true,
		"COMMIT PREPARED 'a'":                                               true,
	} {
		var a access
		for text := range strings.SplitSeq(texts, "|") {
			a.note(&query{stmt: router.Classify(text)})
		}
		if a.wrote != want {
			t.Errorf("%s: wrote = %t, want %t", texts, a.wrote, want)
		}
	}
}
