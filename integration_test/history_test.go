package integration_test

import (
	osexec "os/exec"
	"regexp"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
)

// needHistory skips the test if the checkout lacks the commit, as a shallow clone may.
func needHistory(t testing.TB, commit string) {
	t.Helper()
	if err := osexec.CommandContext(t.Context(), "git", "-c", "safe.directory=*", "cat-file", "-e", commit+"^{commit}").Run(); err != nil {
		t.Skipf("this checkout has no commit %s: run git fetch --unshallow", commit)
	}
}

// pinnedCommit returns the commit at which the helios modules require each other.
func pinnedCommit(t testing.TB) string {
	t.Helper()
	text := must.ReadFile(t, "go.mod")
	pinned := regexp.MustCompile(modulePath + ` v\S+-([0-9a-f]{12})\b`).FindSubmatch(text)
	if pinned == nil {
		t.Fatalf("go.mod does not require %s at a commit:\n%s", modulePath, text)
	}
	return string(pinned[1])
}
