package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// sample runs the tests in testdata that match the expression, and returns the output.
func sample(t *testing.T, match string, args ...string) (said string, err error) {
	t.Helper()
	t.Setenv(timesVar, filepath.Join(t.TempDir(), "times"))
	var out strings.Builder
	err = run(t.Context(), append(append([]string{"-run", match}, args...), "./testdata/sample"), &out)
	return out.String(), err
}

func TestOnlyTestsWithServersAreRepeated(t *testing.T) {
	tier.CI(t)
	t.Setenv("SAMPLE_DIR", t.TempDir())
	said, err := sample(t, "Passes|Skipped|WithoutServers|AlwaysWithServers|FailsOnceA")
	if err == nil || err.Error() != "2 tests failed" {
		t.Errorf("run returned %v, want 2 failed tests", err)
	}
	for _, want := range []string{
		"ok\tsample TestPasses\t", "skip\tsample TestIsSkipped\tnothing to do",
		"wrong result", "FAIL\tsample TestFailsWithoutServers\t", // a failed test is printed with its output
		"the machine is busy", "FAIL\tsample TestFailsOnceA\t", "ok\tsample TestFailsOnceA\t",
		"repeated: Test", "2 passed, 2 failed, 1 skipped",
	} {
		if !strings.Contains(said, want) {
			t.Errorf("the output lacks %q:\n%s", want, said)
		}
	}
	if strings.Count(said, "FAIL\tsample TestFailsWithoutServers\t") != 1 {
		t.Errorf("a test without servers was repeated:\n%s", said)
	}
	if times := must.ReadFile(t, os.Getenv(timesVar)); !regexp.MustCompile(`(?m)^\d+\.\d test sample TestPasses$`).Match(times) {
		t.Errorf("the file of times lacks TestPasses:\n%s", times)
	}
}

func TestRunsShareTheLimitOnRepeats(t *testing.T) {
	tier.CI(t)
	t.Setenv("SAMPLE_DIR", t.TempDir())
	names := filepath.Join(t.TempDir(), "repeats")
	if said, err := sample(t, "FailsOnce[AB]", "-repeats", names); err != nil {
		t.Fatalf("the first run returned %v:\n%s", err, said)
	}
	if said, err := sample(t, "FailsOnce[CD]", "-repeats", names); err == nil {
		t.Errorf("the second run repeated more than one test:\n%s", said)
	}
	text, err := os.ReadFile(names)
	if err != nil || strings.Count(string(text), "\n") != maxRepeats {
		t.Errorf("the file of repeats has %q, error %v", text, err)
	}
}

func TestOnlyMatchingSubtestsAreRun(t *testing.T) {
	tier.CI(t)
	for match, says := range map[string]string{"Parts/first": "1 passed, 0 failed", "Nothing": "no tests to run"} {
		if said, err := sample(t, match); err != nil || !strings.Contains(said, says) {
			t.Errorf("-run %s returned %v, want %q:\n%s", match, err, says, said)
		}
	}
}

func TestOnlyTestsOfTheTierAreRun(t *testing.T) {
	tier.CI(t)
	for run, want := range map[string][]string{
		"ci":      {"TestPasses", "FuzzSeeds"},
		"nightly": {"TestNeedsTheMachine", "TestPasses", "TestAtNight", "FuzzSeeds"},
	} {
		t.Setenv(tier.Var, run)
		tests, err := find(t.Context(), options{run: "Machine|Passes|AtNight|Seeds", packages: []string{"./testdata/sample"}})
		must.OK(t, err)
		var got []string
		for _, found := range tests {
			got = append(got, found.name)
		}
		if !slices.Equal(got, want) {
			t.Errorf("the tier %s has %v, want %v", run, got, want)
		}
	}
}

func TestATestThatNeedsTheMachineRunsAfterTheOthers(t *testing.T) {
	tier.CI(t)
	t.Setenv(tier.Var, "nightly")
	said, err := sample(t, "Machine|Passes", "-workers=1")
	must.OK(t, err)
	if !regexp.MustCompile(`^ok\tsample TestPasses\t.*\nok\tsample TestNeedsTheMachine\t.*\nclustertests: 2 passed`).MatchString(said) {
		t.Errorf("the output is\n%s\nwant each test once, and TestNeedsTheMachine last", said)
	}
}

func TestAWrongCommandIsRefused(t *testing.T) {
	tier.CI(t)
	for _, test := range []struct {
		args []string
		says string
	}{
		{nil, "no packages"},
		{[]string{"-skip", "(", "./testdata/sample"}, "missing closing )"},
		{[]string{"./testdata/absent"}, "absent"},
		{[]string{"./testdata/undeclared"}, "TestSomething: the test has no tier"},
	} {
		if err := run(t.Context(), test.args, t.Output()); err == nil || !strings.Contains(err.Error(), test.says) {
			t.Errorf("run(%q) returned %v, want an error with %q", test.args, err, test.says)
		}
	}
}
