package helios

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/must"
)

func TestTheEnvironmentHasDefaultsForTheKeysOfHelios(t *testing.T) {
	for _, value := range []string{"consistency=global catch_up=20ms", " consistency=global&catch_up=20ms\r\n"} {
		t.Setenv(defaultsVariable, value)
		for text, want := range map[string]Consistency{"host=h1": Global, "host=h1 consistency=session": PerSession} {
			c, err := ParseDSN(text)
			must.OK(t, err)
			if c.Consistency != want || c.CatchUp != 20*time.Millisecond {
				t.Errorf("ParseDSN(%q) with %q = %v", text, value, c)
			}
			if again, err := ParseDSN(c.DSN()); err != nil || !reflect.DeepEqual(again, c) {
				t.Errorf("ParseDSN(%q) = %v, %v, want %v", c.DSN(), again, err, c)
			}
		}
	}
}

func TestTheEnvironmentMaySetTheExecMode(t *testing.T) {
	t.Setenv(defaultsVariable, "default_query_exec_mode=describe_exec")
	for text, want := range map[string]string{"host=h1": "describe_exec", "host=h1 default_query_exec_mode=exec": "exec"} {
		c, err := ParseDSN(text)
		must.OK(t, err)
		if again, err := ParseDSN(c.DSN()); err != nil || again.Params["default_query_exec_mode"] != want {
			t.Errorf("ParseDSN(%q) = %v, %v, want the mode %s", c.DSN(), again, err, want)
		}
	}
}

func TestWrongDefaultsNameTheVariableButNoPassword(t *testing.T) {
	for value, want := range map[string]string{
		"consistency=globl":                 `consistency: "globl" is not one of`,
		"default_query_exec_mode=fast":      "default_query_exec_mode: ",
		"global":                            "entry 1 is not key=value",
		"lsn=lazy password=hush":            "entry 2 is not key=value with a key that helios defines",
		"postgres://app:hush@h1/db?lsn=off": "entry 1",
	} {
		t.Setenv(defaultsVariable, value)
		_, err := ParseDSN("host=h1")
		if err == nil || !strings.Contains(err.Error(), defaultsVariable+": "+want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("ParseDSN with %q = %v, want %q", value, err, want)
		}
	}
}

func TestGlobalReadsWaitUnlessCatchUpIsZero(t *testing.T) {
	for text, want := range map[string]time.Duration{"": 10 * time.Millisecond, "catch_up=0": 0, "catch_up=1s": time.Second} {
		c, err := ParseDSN("host=h1 " + text)
		must.OK(t, err)
		again, err := ParseDSN(c.DSN())
		must.OK(t, err)
		if c.globalCatchUp() != want || again.globalCatchUp() != want {
			t.Errorf("%q: global reads wait %v, and %v with %s; want %v", text, c.globalCatchUp(), again.globalCatchUp(), c.DSN(), want)
		}
	}
}

func TestTheEnvironmentSendsTheLogToStandardError(t *testing.T) {
	file := filepath.Join(t.TempDir(), "stderr")
	stderr, err := os.Create(file)
	must.OK(t, err)
	defer stderr.Close()
	defer func(old *os.File) { os.Stderr = old }(os.Stderr)
	os.Stderr = stderr
	cfg, err := ParseDSN("host=h1")
	must.OK(t, err)
	for _, level := range []string{"", "off", "WARN"} {
		t.Setenv(logVariable, level)
		connector, err := NewConnector(cfg)
		must.OK(t, err)
		log := connector.Cluster().inner().Config().Log
		log.Info("too low")
		log.Warn("heard")
		connector.Close()
	}
	if got := string(must.ReadFile(t, file)); strings.Count(got, "\n") != 1 || !strings.Contains(got, "msg=heard driver=helios") {
		t.Errorf("standard error has %q, want one warning", got)
	}
	t.Setenv(logVariable, "yes")
	if _, err := NewConnector(cfg); err == nil || !strings.Contains(err.Error(), "debug | info | warn") {
		t.Errorf("NewConnector with a wrong level = %v", err)
	}
}
