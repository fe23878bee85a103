package agent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// hbaSQL reads pg_hba.conf as it is on disk. A wrong line has no type, and the server does not start with
// it (load_hba in hba.c). Options with secrets are left out, and so are the words of a line that has such
// options in a wrong form.
const hbaSQL = `
SELECT coalesce(array_agg(format('%s line %s: %s', coalesce(to_jsonb(r) ->> 'file_name', current_setting('hba_file')), line_number,
                                 regexp_replace(coalesce(error, 'invalid'), '(authentication option|LDAP URL|RADIUS).*', '\1')))
                FILTER (WHERE type IS NULL), '{}'),
       coalesce(encode(sha256(textsend(string_agg(concat_ws(' ', type, database, user_name, address, netmask, auth_method,
                               ARRAY(SELECT o FROM unnest(options) o WHERE o !~ '^[a-z]*(passwd|secrets?)=')), ';'))), 'hex'), '')
  FROM pg_hba_file_rules r`

// readHBA returns the errors of pg_hba.conf, and a digest of its rules if there are none.
func readHBA(ctx context.Context, conn *pgx.Conn) (wrong []string, digest string, err error) {
	err = conn.QueryRow(ctx, hbaSQL).Scan(&wrong, &digest)
	if failed, ok := errors.AsType[*pgconn.PgError](err); ok && strings.HasPrefix(failed.Message, "could not open") {
		return []string{failed.Message}, "", nil
	}
	switch {
	case err != nil || len(wrong) > 0:
		return wrong, "", err
	case digest == "":
		return []string{"pg_hba.conf contains no entries"}, "", nil
	}
	return nil, digest[:16], nil
}

// neededSQL lists the files that the next start needs, by the settings as they are on disk: certificates,
// and libraries in the default directory (expand_dynamic_library_name in dfmgr.c).
const neededSQL = `
WITH next AS (
  SELECT n AS name, coalesce((SELECT setting FROM pg_file_settings WHERE lower(name) = n ORDER BY seqno DESC LIMIT 1), current_setting(n)) AS value
    FROM unnest('{ssl,ssl_cert_file,ssl_key_file,ssl_ca_file,shared_preload_libraries,dynamic_library_path}'::text[]) n)
SELECT name, value FROM next
 WHERE name LIKE 'ssl\_%' AND value <> '' AND (SELECT lower(value) IN ('on', 'true', 'yes', '1') FROM next WHERE name = 'ssl')
UNION ALL
SELECT name, (SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR') || '/' || library
  FROM next, unnest(string_to_array(value, ',')) word, btrim(word, ' "') library
 WHERE name = 'shared_preload_libraries' AND library ~ '^[[:alnum:]_-]+$' AND (SELECT value = '$libdir' FROM next WHERE name = 'dynamic_library_path')`

// missingFiles returns the settings that name a file which the next start needs, and which does not exist.
func missingFiles(ctx context.Context, conn *pgx.Conn, dataDir string) ([]string, error) {
	rows, err := conn.Query(ctx, neededSQL)
	if err != nil {
		return nil, err
	}
	var wrong []string
	var name, path string
	_, err = pgx.ForEachRow(rows, []any{&name, &path}, func() error {
		if !filepath.IsAbs(path) {
			path = filepath.Join(dataDir, path)
		}
		if isMissing(path) && isMissing(path+".so") && isMissing(path+".dylib") {
			wrong = append(wrong, fmt.Sprintf("%s: %s does not exist", name, path))
		}
		return nil
	})
	return wrong, err
}

func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, os.ErrNotExist)
}
