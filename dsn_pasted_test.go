package helios_test

import (
	"strings"
	"testing"

	"github.com/heliosdb/helios"
)

func TestParseDSNNamesWhatWasPastedWithIt(t *testing.T) {
	const url, keywords = "postgres://app:hush@h1/shop?sslmode=disable", "host=h1 password=hush dbname=shop"
	for want, texts := range map[string][]string{
		"typographic quote": {
			"“" + url + "”", "‘" + keywords + "’", "„" + url + "“", "«" + url + "»", "\ufeff“" + url, `"“` + url + `”"`,
			"postgres://app:hush@h1/shop”", "host=h1 password=‘hush’", "host=h1 password=“hush hush” user=app",
		},
		"backquotes or angle brackets": {"`" + url + "`", "<" + url + ">"},
		"psql": {
			"psql " + url, "psql '" + url + "'", `psql "` + keywords + `"`, "$ psql “" + url + "”", "psql\u00a0" + url, "/usr/bin/psql -d " + url,
			"PGPASSWORD=hush psql -h h1 -U app shop", "sudo -u postgres psql shop", "pg_dump " + url, "psql postgres://app:hush@x@h1/shop",
		},
		"alone, without": {
			"DATABASE_URL=" + url, `DATABASE_URL="` + url + `"`, "export DATABASE_URL='" + keywords + "'", "DATABASE_URL: " + url, "url = " + url + "\n",
			"spring.datasource.url=jdbc:postgresql://h1/shop?password=hush",
		},
		"name of a variable": {"$DATABASE_URL", "${DATABASE_URL}", "%DATABASE_URL%", "{{ .Values.dsn }}"},
		"jdbc:":              {"jdbc:postgresql://h1/shop?password=hush", "jdbc:postgresql:shop", "r2dbc:postgresql://app:hush@h1/shop"},
		"plus sign":          {"postgresql+asyncpg://app:hush@h1/shop"},
		"UTF-16":             {"\xff\xfeh\x00o\x00s\x00t\x00=\x00", "\xfe\xff\x00h\x00o\x00s\x00t\x00=", "h\x00o\x00s\x00t\x00=\x00"},
	} {
		for _, text := range texts {
			if _, err := helios.ParseDSN(text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hush") {
				t.Errorf("ParseDSN(%q) = %v, want an error with %q and without the password", text, err, want)
			}
		}
	}
}

func TestParseDSNAcceptsValuesThatLookPasted(t *testing.T) {
	for _, text := range []string{
		"\ufeff'postgres://h1/shop'\r\n", "postgres://psql/psql", "host=psql user=psql", "user = psql host=h1", "application_name=/usr/bin/psql host=h1",
		"host=h1 password='“a”'", "host=h1 password=a’b", "host=h1 password=«a", "postgres://app:“a”@h1/shop", "password=postgres://x",
		"app.source='host=h2' host=h1", "app.source=postgres://h2/shop host=h1",
	} {
		if _, err := helios.ParseDSN(text); err != nil {
			t.Errorf("ParseDSN(%q) = %v", text, err)
		}
	}
}
