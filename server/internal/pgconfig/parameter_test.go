package pgconfig

import (
	"maps"
	"regexp"
	"strings"
	"testing"
)

func TestNoOpenParameterNamesAProgramOrAFileOrConcernsSecurity(t *testing.T) {
	risky := regexp.MustCompile(`command|librar|_file$|_dir$|_director|_path|filename|provider|^ssl|^krb|^gss|password|^auth|^debug|^log_.*statement|\.|^fsync|^synchronous|privileges|security`)
	for name := range open {
		if risky.MatchString(name) || IsPerNode(name) || !validName.MatchString(name) {
			t.Errorf("%s is open", name)
		}
	}
}

func TestAPolicyAllowsOnlyWhatItNames(t *testing.T) {
	some, all := Policy{Parameters: []string{"Archive_Command", "pg_stat_statements.*"}}, Policy{Parameters: []string{"*"}}
	for name, want := range map[string][3]bool{ // for no policy, some and all
		"work_mem":               {true, true, true},
		"archive_command":        {false, true, true},
		"archive_command2":       {false, false, true},
		"pg_stat_statements.max": {false, true, true},
		"plperl.on_init":         {false, false, true},
		"include":                {false, false, false},
		"primary_conninfo":       {false, false, false},
		"helios.unconfirmed":     {false, false, false},
	} {
		if got := [3]bool{Policy{}.Allows(name), some.Allows(name), all.Allows(name)}; got != want {
			t.Errorf("Allows(%s) = %v, want %v", name, got, want)
		}
	}
	for pattern, valid := range map[string]bool{"*": true, "log_*": true, "a.*": true, "a*b": false, "port": false, "a b": false} {
		if err := CheckPattern(pattern); (err == nil) != valid {
			t.Errorf("CheckPattern(%q) = %v", pattern, err)
		}
	}
}

func TestWrongChangesOfParametersAreRefused(t *testing.T) {
	for name, tt := range map[string]struct {
		set  map[string]string
		want string
	}{
		"a line break in a value":    {map[string]string{"work_mem": "1MB'\ninclude 'x"}, "line break"},
		"a line in a name":           {map[string]string{"jit = on\nfsync": "off"}, "not the name"},
		"a directive":                {map[string]string{"INCLUDE_dir": "/tmp"}, "directive"},
		"a name in two cases":        {map[string]string{"jit": "on", "JIT": "off"}, "twice"},
		"the companion's own":        {map[string]string{"Synchronous_Standby_Names": ""}, "companion manages"},
		"too few connections":        {map[string]string{"max_connections": "4"}, "at least 20"},
		"an octal limit":             {map[string]string{"max_wal_senders": "032"}, "whole number"},
		"a timeout without its unit": {map[string]string{"idle_session_timeout": "600"}, "at least 10s"},
		"no temporary files":         {map[string]string{"temp_file_limit": "0"}, "must be -1, or"},
		"a long value":               {map[string]string{"jit": strings.Repeat("x", MaxText+1)}, "longer"},
	} {
		if _, err := ChangeParameters(nil, tt.set, nil); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %q", name, err, tt.want)
		}
	}
}

func TestValuesAtOrAboveAFloorAreAccepted(t *testing.T) {
	for _, pair := range [][2]string{{"idle_session_timeout", "0"}, {"idle_session_timeout", "10 min"}, {"temp_file_limit", "-1"}, {"temp_file_limit", "16384"}} {
		if err := CheckParameter(pair[0], pair[1]); err != nil {
			t.Errorf("%v: %v", pair, err)
		}
	}
}

func FuzzParameter(f *testing.F) {
	f.Add("App.Key", "s3cret, (a")
	f.Add("temp_file_limit", "1GB")
	f.Fuzz(func(t *testing.T, name, value string) {
		stored, err := ChangeParameters(nil, map[string]string{name: value}, nil)
		if err != nil {
			return
		}
		for name, value := range stored {
			if strings.ContainsAny(name+value, "\n\r\x00") || strings.ContainsAny(name, " ='#") {
				t.Fatalf("%q = %q is more than one line of a configuration file", name, value)
			}
			if got := Scrub("\n"+value+"\n", stored); Shown(name, value) == Hidden && !strings.Contains(got, "(") {
				t.Fatalf("Scrub leaves %q", got)
			}
		}
	})
}

func TestAChangeOfParametersKeepsTheOthers(t *testing.T) {
	stored := map[string]string{"jit": "off", "geqo": "off"}
	got, err := ChangeParameters(stored, map[string]string{"TimeZone": "UTC"}, []string{"JIT", "work_mem"})
	if want := map[string]string{"geqo": "off", "timezone": "UTC"}; err != nil || !maps.Equal(got, want) || len(stored) != 2 || stored["jit"] == "" {
		t.Errorf("ChangeParameters = %v, %v, and left %v; want %v", got, err, stored, want)
	}
}

func TestScrubRemovesHiddenValuesAndTheirParts(t *testing.T) {
	got := Scrub(`"work_mem": "lots"; file "two"; x: one,two`, map[string]string{"work_mem": "lots", "session_preload_libraries": "one,two", "app.key": "ot"})
	if want := `"work_mem": "lots"; file "(hidden)"; x: (hidden)`; got != want {
		t.Errorf("Scrub = %s, want %s", got, want)
	}
}
