package config

import "testing"

func TestInitdbOptionsAreLimited(t *testing.T) {
	for options, permitted := range map[string]bool{
		"": true,
		" --locale=en_US.UTF-8\t--no-data-checksums": true,
		"--icu-rules=&a=b":                           true,
		"--locale en_US.UTF-8":                       false,
		"--locale=":                                  false,
		"--data-checksums=off":                       false,
		"--pgdata=/tmp/x":                            false,
		"--no-sy":                                    false,
		"-Uother":                                    false,
		"/tmp/x":                                     false,
	} {
		c := Config{InitdbOptions: options}
		if err := c.checkInitdb(); (err == nil) != permitted {
			t.Errorf("checkInitdb(%q) = %v, want permitted: %t", options, err, permitted)
		}
	}
}

func TestPostgresListensWhereItMust(t *testing.T) {
	for name, tt := range map[string]struct {
		config Config
		want   string // "" for an error
	}{
		"no other machines":  {Config{Postgres: "db1:5432"}, "db1"},
		"tls":                {Config{Postgres: "db1:5432", TLS: "tls"}, "*"},
		"tls on loopback":    {Config{Postgres: "127.0.0.1:5432", TLS: "tls"}, "127.0.0.1"},
		"insecure, loopback": {Config{Postgres: "[::1]:5432", Insecure: true}, "::1"},
		"given":              {Config{Postgres: "db1:5432", TLS: "tls", PostgresListen: []string{"db1", "::1", "*"}}, "db1,::1,*"},
		"with a port":        {Config{PostgresListen: []string{"db1:5432"}}, ""},
		"with a quote":       {Config{PostgresListen: []string{"db1'"}}, ""},
	} {
		got, err := tt.config.ListenAddresses(), tt.config.checkPostgresListen()
		if (err != nil) != (tt.want == "") || (err == nil && got != tt.want) {
			t.Errorf("%s: ListenAddresses = %q with the error %v, want %q", name, got, err, tt.want)
		}
	}
}
