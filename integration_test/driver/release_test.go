package driver_test

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fetched"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A release is the state of HEAD in the form in which applications would download it.
type release struct {
	clone   string   // path of a clone whose last commit is the release
	version string   // pseudo-version of that commit
	others  string   // module proxy for all other modules: the cache that scripts/get-modules has filled
	env     []string // environment variables for every command
	via     []string // command prefix that makes a go command find the release
}

// newRelease makes a release of HEAD in a clone, in the way that CONTRIBUTING.md describes.
func newRelease(t *testing.T) *release {
	t.Helper()
	root, err := filepath.Abs("../..")
	pgtest.OK(t, err)
	r := &release{clone: filepath.Join(t.TempDir(), "clone"), env: []string{"GOFLAGS=" + os.Getenv("GOFLAGS") + " -modcacherw -buildvcs=false"}}
	r.others = "file://" + filepath.Join(r.run(t, root, "go", "env", "GOMODCACHE"), "cache/download")
	r.env = append(r.env, "GOPROXY="+r.others, "GOSUMDB=off")
	r.via = []string{filepath.Join(r.clone, "scripts/as-published")}
	r.run(t, root, "git", "-c", "safe.directory=*", "clone", "--quiet", "--no-hardlinks", root, r.clone)
	r.run(t, r.clone, "scripts/pin-modules")
	r.run(t, r.clone, "git", "-c", "user.name=helios", "-c", "user.email=helios@localhost", "commit", "--quiet", "--allow-empty", "-am", "release")
	commit := r.run(t, r.clone, "git", "rev-parse", "HEAD")
	r.version = r.goes(t, t.TempDir(), "list", "-m", "-f", "{{.Version}}", harness.ModulePath+"@"+commit)
	return r
}

// publish moves the release's files from go's module cache to a directory that works as a module
// proxy. Both have the same layout (https://go.dev/ref/mod#module-cache).
func (r *release) publish(t *testing.T) (proxy string) {
	t.Helper()
	cache, proxy := r.run(t, r.clone, "go", "env", "GOMODCACHE"), t.TempDir()
	commits := strings.Fields(r.run(t, r.clone, "git", "log", "-2", "--reverse", "--format=%h", "--abbrev=12")) // pseudo-versions end with the commit
	for _, module := range []string{"", "/cmd/helios", "/server", "/failover/consensus"} {
		path := harness.ModulePath + module
		served := filepath.Join(proxy, path, "@v")
		latest := filepath.Join(proxy, path, "@latest")
		pgtest.OK(t, os.MkdirAll(served, 0o755))
		pgtest.OK(t, os.WriteFile(filepath.Join(served, "list"), nil, 0o644)) // the list is empty, since no version has a tag
		for _, commit := range commits {
			files, err := filepath.Glob(filepath.Join(cache, "cache/download", path, "@v/*-"+commit+".*"))
			pgtest.OK(t, err)
			for _, file := range files {
				if filepath.Ext(file) == ".info" {
					r.run(t, r.clone, "cp", file, latest)
				}
				r.run(t, r.clone, "mv", file, served)
			}
			sources, err := filepath.Glob(filepath.Join(cache, path+"@*-"+commit))
			pgtest.OK(t, err)
			for _, dir := range sources {
				pgtest.OK(t, os.RemoveAll(dir))
			}
		}
	}
	return proxy
}

// run runs a command in dir and returns its output.
func (r *release) run(t *testing.T, dir string, command ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), r.env...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", strings.Join(command, " "), err, out, stderr.Bytes())
	}
	return strings.TrimSpace(string(out))
}

// goes() runs a go command that may look up helios.
func (r *release) goes(t *testing.T, dir string, args ...string) string {
	t.Helper()
	return r.run(t, dir, append(append(slices.Clip(r.via), "go"), args...)...)
}

// program creates a module with these requirements, each given as path@version.
func (r *release) program(t *testing.T, require ...string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	r.run(t, dir, "go", "mod", "init", "example.com/application")
	for _, module := range require {
		r.run(t, dir, "go", "mod", "edit", "-require="+module)
	}
	return dir
}

// modules returns the versions of all modules in the build list of the program in dir.
func (r *release) modules(t *testing.T, dir string) map[string]string {
	t.Helper()
	versions := map[string]string{}
	for line := range strings.Lines(r.goes(t, dir, "list", "-mod=mod", "-m", "all")) {
		if module, version, ok := strings.Cut(strings.TrimSpace(line), " "); ok {
			versions[module] = version
		}
	}
	return versions
}

// A release can be installed from git and from a module proxy. It does not change the versions of
// an application's other modules.
func TestAReleaseCanBeInstalled(t *testing.T) {
	tier.Nightly(t)
	harness.NeedHistory(t, pinnedCommit(t))
	fetched.Programs(t, "get-modules")
	c := pgtest.New(t, pgtest.Options{})
	r := newRelease(t)
	t.Run("beside other modules", func(t *testing.T) { r.raisesNothing(t) })
	t.Run("from git", func(t *testing.T) { r.install(t, c.DSN()) })

	r.env = append(r.env, "GOPROXY=file://"+r.publish(t)+","+r.others)
	r.via = nil
	t.Run("from a proxy", func(t *testing.T) { r.install(t, c.DSN()) })
}

// raisesNothing adds the driver to an application. It checks that the versions of the application's
// other modules do not change.
func (r *release) raisesNothing(t *testing.T) {
	t.Helper()
	pgx := r.run(t, r.clone, "go", "list", "-m", "-f", "{{.Path}}@{{.Version}}", "github.com/jackc/pgx/v5")
	ofPgx := r.modules(t, r.program(t, pgx))

	// The companion and the tests of helios need newer versions of these modules.
	application := r.program(t, strings.Fields(string(must.ReadFile(t, "testdata/application/requirements.txt")))...)
	before := r.modules(t, application)
	r.goes(t, application, "get", harness.ModulePath+"@"+r.version)
	for module, version := range r.modules(t, application) {
		if had := before[module]; had != "" && had != version && ofPgx[module] == "" {
			t.Errorf("helios changes the application's %s from %s to %s", module, had, version)
		}
	}
	alone := r.program(t)
	r.goes(t, alone, "get", harness.ModulePath+"@"+r.version)
	t.Logf("FIGURES module graph: %d modules with pgx alone, %d with helios", len(ofPgx), len(r.modules(t, alone)))
}

// install builds an application and the helios command, and runs both with a cluster.
func (r *release) install(t *testing.T, dsn string) {
	t.Helper()
	dir, bin := r.program(t), t.TempDir()
	env := r.env
	r.env = append(slices.Clip(env), "GOBIN="+bin, "DSN="+dsn)
	defer func() { r.env = env }()

	source := must.ReadFile(t, "testdata/application/main.go")
	pgtest.OK(t, os.WriteFile(filepath.Join(dir, "main.go"), source, 0o644))
	r.goes(t, dir, "get", harness.ModulePath+"@"+r.version)
	if answer := r.run(t, dir, "go", "run", "."); answer != "42" {
		t.Errorf("the application printed %q, want 42", answer)
	}
	r.goes(t, dir, "install", harness.ModulePath+"/cmd/helios@"+r.version)
	if out := r.run(t, dir, filepath.Join(bin, "helios"), "ping", dsn); !strings.Contains(out, "primary") {
		t.Errorf("helios ping printed %q, want a primary in it", out)
	}
}

// pinnedCommit returns the commit at which the helios modules require each other.
func pinnedCommit(t testing.TB) string {
	t.Helper()
	text := must.ReadFile(t, "../go.mod")
	pinned := regexp.MustCompile(harness.ModulePath + ` v\S+-([0-9a-f]{12})\b`).FindSubmatch(text)
	if pinned == nil {
		t.Fatalf("go.mod does not require %s at a commit:\n%s", harness.ModulePath, text)
	}
	return string(pinned[1])
}
