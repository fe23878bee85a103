package pgctl

import (
	"errors"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/tier"
)

func wantVerdict(t *testing.T, what string, err error, want string) {
	t.Helper()
	_, rejected := errors.AsType[*RejectedError](err)
	if (want == "" && err != nil) || (want != "" && (!rejected || !strings.Contains(err.Error(), want))) {
		t.Errorf("%s: %v, want %q", what, err, want)
	}
}

func TestATrialFindsWhatWouldPreventAStart(t *testing.T) {
	tier.CI(t)
	ctx, i := initialised(t, newDetached(t, "n1"))
	_, err := i.conf.WriteShared(map[string]string{"wal_level": "logical", "max_connections": "50"})
	ok(t, err)
	addConf(t, i, "wal_level = replica\n") // the start moves the include lines behind it
	ok(t, i.Start(ctx))
	wantVerdict(t, "no parameters", i.trials.TryShared(ctx, nil), "")
	run(ctx, t, i, "ALTER SYSTEM SET work_mem = '5MB'")
	for given, want := range map[string]string{
		"work_mem=8MB log_min_messages=panic":                       "",
		"work_mem=lots":                                             `invalid value for parameter "work_mem": "lots"`,
		"log_min_messages=loud":                                     "log_min_messages",
		"no_such_name=1":                                            "unrecognized configuration parameter",
		"superuser_reserved_connections=5000":                       "must be less than",
		"min_wal_size=2MB":                                          "at least twice",
		"shared_preload_libraries=nothing":                          "nothing",
		"session_preload_libraries=nothing":                         "nothing",
		"logging_collector=on log_directory=/no/such/place":         "log_directory",
		"shared_preload_libraries=plpgsql plpgsql.check_asserts=42": "plpgsql.check_asserts",
	} {
		parameters := map[string]string{}
		for pair := range strings.FieldsSeq(given) {
			name, value, _ := strings.Cut(pair, "=")
			parameters[name] = value
		}
		wantVerdict(t, given, i.trials.TryShared(ctx, parameters), want)
	}
	run(ctx, t, i, "SELECT pg_create_logical_replication_slot('kept', 'pgoutput')")
	wantVerdict(t, "a reset of wal_level", i.trials.TryShared(ctx, nil), "kept")
	for rule, want := range map[string]string{"hostssl a b all cert": "", "host a b 10.0.0.0/99 md5": "invalid CIDR mask", "host a b all guess": "guess"} {
		wantVerdict(t, rule, i.trials.TryHBA(ctx, []string{rule}), want)
	}
}

func TestSharedParametersStayText(t *testing.T) {
	tier.CI(t)
	ctx, i := initialised(t, newDetached(t, "n1"))
	const value = `it's \n # '' = \`
	for _, want := range []bool{true, false} {
		if changed, err := i.conf.WriteShared(map[string]string{"app.note": value}); changed != want || err != nil {
			t.Errorf("WriteShared = %v, %v; want %v", changed, err, want)
		}
	}
	ok(t, i.Start(ctx))
	read, own, err := i.conf.Shared()
	if got := ask(ctx, t, i, "SHOW app.note"); got != value || read["app.note"] != value || !own || err != nil {
		t.Errorf("the server has %s, and Shared = %q, %v, %v; want %s", got, read, own, err, value)
	}
}

func TestARefusalDoesNotMentionSkippedFiles(t *testing.T) {
	tier.CI(t)
	out := "LOG:  skipping missing configuration file \"pgsql_tmp.pgctl.conf\"\nFATAL:  invalid value\n"
	if rejected, _ := errors.AsType[*RejectedError](judgeTrial(out, parametersPassed, nil)); rejected == nil || *rejected != (RejectedError{"invalid value"}) {
		t.Errorf("judgeTrial = %v, want only the invalid value", rejected)
	}
}
