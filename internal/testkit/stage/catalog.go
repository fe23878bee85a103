package stage

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

// AnswerObjects makes the catalog contain the objects. The key is the kind with the name or OID, such as "F price" or
// "f 20000". The value has the columns after the stamp. A later call replaces all objects.
func (s *Stage) AnswerObjects(objects map[string][7]string) {
	s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
		if !pgfake.IsCatalogQuery(q.SQL) || q.Describing {
			return pgfake.Reply{}, false
		}
		reply := pgfake.CatalogReply()
		for item := range strings.FieldsFuncSeq(string(q.Args[0].Data), func(r rune) bool { return r == 1 }) {
			f := strings.Split(item, "\x02") // number, kind, schema, name, OID, stamp
			o, found := objects[f[1][:1]+" "+cmp.Or(f[3], f[4])]
			if stamp := fmt.Sprint(o); found && stamp != f[5] {
				reply.Rows = append(reply.Rows, []any{f[0], stamp, o[0], o[1], o[2], o[3], o[4], o[5], o[6]})
			}
		}
		return reply, true
	})
}
