package companion_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// operatorOfDocs sets up clusters as the manual describes. Commands, files and connection
// strings come from the page. Hosts, ports and directories are replaced by those of the test.
type operatorOfDocs struct {
	t       *testing.T
	page    string            // the rest of the page, which the test has not read yet
	dir     string            // directory in which commands run
	env     []string          // environment variables of the commands
	places  *strings.Replacer // replaces the addresses of the page by those of the test
	servers []*exec.Cmd       // companions that were started
}

// Operators can set up a cluster with the commands of the manual, on one machine and
// on three.
func TestDocsCompanion(t *testing.T) {
	tier.Nightly(t)
	harness.PostgresPrograms(t)
	programs := filepath.Dir(harness.Helios(t))
	t.Run("one machine", func(t *testing.T) { followOneMachine(newOperatorOfDocs(t, programs, "cluster/overview.md")) })
	t.Run("three machines", func(t *testing.T) { followThreeMachines(newOperatorOfDocs(t, programs, "cluster/setup.md")) })
}

func newOperatorOfDocs(t *testing.T, programs, file string) *operatorOfDocs {
	t.Helper()
	o := examplesOf(t, file)
	o.dir, o.env = harness.TempDirOfServers(t), append(os.Environ(), "PATH="+programs+":"+os.Getenv("PATH"))
	t.Cleanup(o.removeServers) // runs after the companions have ended, because they would start the servers again
	return o
}

// removeServers stops all PostgreSQL servers of the test.
func (o *operatorOfDocs) removeServers() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, dir := range o.runningServers() {
		server, err := pgctl.New(pgctl.Config{Dir: dir, Detached: true})
		if err == nil {
			_, err = server.Adopt(ctx)
		}
		if err == nil {
			err = server.HardStop(ctx, time.Second)
		}
		if err != nil {
			o.t.Errorf("%s: %v", dir, err)
		}
	}
}

// runningServers returns the data directories of the running PostgreSQL servers.
func (o *operatorOfDocs) runningServers() []string {
	var dirs []string
	for _, pattern := range []string{"*/postmaster.pid", "*/*/postmaster.pid"} {
		files, err := filepath.Glob(filepath.Join(o.dir, pattern))
		if err != nil {
			o.t.Error(err)
		}
		for _, file := range files {
			dirs = append(dirs, filepath.Dir(file))
		}
	}
	return dirs
}

// followOneMachine starts the cluster on one machine, makes a switchover, and stops the companions.
func followOneMachine(o *operatorOfDocs) {
	o.t.Helper()
	var places, listen []string
	for _, node := range []string{"1", "2", "3"} {
		companion, postgres := fronts.Addr(o.t), fronts.Addr(o.t)
		listen = append(listen, companion)
		places = append(places, "127.0.0.1:710"+node, companion, "127.0.0.1:550"+node, postgres)
	}
	o.places = strings.NewReplacer(places...)
	o.env = append(o.env, "HELIOS_COMPANION="+strings.Join(listen, ",")) // by default, commands connect to ports 7101 to 7103

	o.find("## Try it on one machine")
	for command := range strings.Lines(o.example("sh")) {
		if variable, exports := strings.CutPrefix(strings.TrimSpace(command), "export "); exports {
			o.env = append(o.env, o.here(variable))
			continue
		}
		o.serve(strings.TrimSpace(command))
	}
	o.awaitNodes("helios status")
	o.example("") // skips the example output of helios status
	o.write(strings.TrimSpace(o.example("")))
	for command := range strings.Lines(o.example("sh")) {
		o.t.Log(o.run(strings.TrimSpace(command)))
	}
	o.awaitNodes("helios status") // after the switchover, the old primary was restarted
	o.stop()
}

// followThreeMachines sets up the cluster with TLS. Each machine of the page is a directory in the
// test.
func followThreeMachines(o *operatorOfDocs) {
	o.t.Helper()
	var hosts, places []string
	for _, name := range []string{"db1", "db2", "db3"} {
		companion, postgres := fronts.Addr(o.t), fronts.Addr(o.t)
		hosts = append(hosts, postgres)
		places = append(places, name+":7101", companion, name+":5432", postgres, name+",10.0.0."+name[2:], "127.0.0.1")
	}
	o.places = strings.NewReplacer(append([]string{"db1,db2,db3", strings.Join(hosts, ",")}, places...)...)

	o.find("## 1. Make certificates")
	for command := range strings.Lines(o.example("sh")) {
		o.run(strings.TrimSpace(command))
	}
	o.find("## 2. Write the configuration")
	first := o.example("ini")
	o.find("## 3. Start the companions")
	o.example("sh") // skips systemctl: the test runs the command of the service itself
	unit := must.ReadFile(o.t, "../../deploy/helios.service")
	_, command, _ := strings.Cut(string(unit), "ExecStart=/usr/bin/")
	command, _, _ = strings.Cut(command, "\n")
	for _, n := range []string{"1", "2", "3"} {
		own, peers, _ := strings.Cut(first, "peers =")
		o.machine("n"+n, strings.NewReplacer("db1", "db"+n, "n1", "n"+n).Replace(own)+"peers ="+peers, command)
	}
	o.awaitNodes(strings.TrimSpace(o.example("sh")))

	o.find("## 4. Connect programs")
	o.onPrimary(hosts[0], o.example("sql"))
	o.connectAsTold(hosts[0], "--companion db2:7101 --tls ca/ops")
	o.write(strings.TrimSpace(o.example("")))
	o.stop()
}

// machine writes the files of a node and starts its companion.
func (o *operatorOfDocs) machine(name, file, command string) {
	o.t.Helper()
	dir := filepath.Join(o.dir, name)
	tls := filepath.Join(dir, "tls")
	pgtest.OK(o.t, pgctl.MakeDir(dir))
	pgtest.OK(o.t, pgctl.MakeDir(tls))
	pgtest.OK(o.t, copyCertificate(filepath.Join(o.dir, "ca", name), tls))
	places := strings.NewReplacer("/var/lib/postgresql/"+name, filepath.Join(dir, "data"), "/etc/helios", dir)
	companion := regexp.MustCompile(`advertise = '(.*)'`).FindStringSubmatch(o.places.Replace(file))
	if companion == nil {
		o.t.Fatalf("the configuration does not say how others reach the companion:\n%s", file)
	}
	file = strings.ReplaceAll(places.Replace(file), "0.0.0.0:7101", companion[1])
	pgtest.OK(o.t, os.WriteFile(filepath.Join(dir, "helios.conf"), []byte(o.here(file)), 0o600))
	o.serve(places.Replace(command))
}

// find skips the page up to the end of this heading.
func (o *operatorOfDocs) find(heading string) {
	o.t.Helper()
	_, rest, found := strings.Cut(o.page, "\n"+heading+"\n")
	if !found {
		o.t.Fatalf("the page has no more %q", heading)
	}
	o.page = rest
}

// example returns the text of the next example in this language.
func (o *operatorOfDocs) example(language string) string {
	o.t.Helper()
	_, rest, found := strings.Cut(o.page, "\n```"+language+"\n")
	text, rest, ends := strings.Cut(rest, "\n```\n")
	if !found || !ends {
		o.t.Fatalf("the page has no more example in %q", language)
	}
	o.page = rest
	return text + "\n"
}

// ofThePage matches the hosts and ports that the page uses.
var ofThePage = regexp.MustCompile(`\b(db|app)\d\b|\b10\.0\.0\.|:(710\d|550\d|5432)\b`)

// here() returns text with the addresses of the test instead of those of the page. It fails the
// test if an address of the page is left, so that the test never connects to it.
func (o *operatorOfDocs) here(text string) string {
	o.t.Helper()
	text = o.places.Replace(text)
	if left := ofThePage.FindString(text); left != "" {
		o.t.Fatalf("the test has no place for %s in %s", left, text)
	}
	return text
}

// command prepares a command of the page for execution.
func (o *operatorOfDocs) command(ctx context.Context, command string) *exec.Cmd {
	o.t.Helper()
	cmd := exec.CommandContext(ctx, "sh", "-c", "exec "+o.here(command))
	cmd.Dir, cmd.Env = o.dir, o.env
	return cmd
}

// run runs a command that must succeed, and returns its output.
func (o *operatorOfDocs) run(command string) string {
	o.t.Helper()
	return harness.OutputOf(o.t, o.command(pgtest.Context(o.t), command))
}

// serve starts a companion.
func (o *operatorOfDocs) serve(command string) {
	o.t.Helper()
	cmd := o.command(context.Background(), command)
	output := harness.Output(o.t, fmt.Sprintf("companion %d", len(o.servers)+1))
	cmd.Stdout, cmd.Stderr = output, output
	pgtest.OK(o.t, cmd.Start())
	o.servers = append(o.servers, cmd)
	o.t.Cleanup(func() {
		if cmd.ProcessState == nil {
			cmd.Process.Kill()
			cmd.Wait()
		}
	})
}

// awaitNodes repeats a command until it shows three nodes that are up.
func (o *operatorOfDocs) awaitNodes(command string) {
	o.t.Helper()
	up := regexp.MustCompile(`(?m)^n\d .* (primary|replica) +up `)
	harness.Await(o.t, "three nodes to be up", func() bool {
		out, err := o.command(o.t.Context(), command).CombinedOutput()
		return err == nil && len(up.FindAll(out, -1)) == 3
	})
}

// onPrimary executes statements as the superuser.
func (o *operatorOfDocs) onPrimary(addr, statements string) {
	o.t.Helper()
	passwords, err := filepath.Glob(filepath.Join(o.dir, "n1", "*", "pgpass"))
	pgtest.OK(o.t, err)
	if len(passwords) != 1 {
		o.t.Fatalf("files with the password: %v, want one", passwords)
	}
	db, err := sql.Open("helios", "helios://postgres@"+addr+"/postgres?passfile="+passwords[0])
	pgtest.OK(o.t, err)
	defer db.Close()
	for statement := range strings.SplitSeq(strings.TrimSpace(statements), ";\n") {
		harness.Exec(o.t, pgtest.Context(o.t), db, statement)
	}
}

// write connects through the driver and creates a table.
func (o *operatorOfDocs) write(dsn string) {
	o.t.Helper()
	dsn = strings.NewReplacer("//app@", "//app:secret@", "=ca/ca.crt", "="+filepath.Join(o.dir, "ca/ca.crt"), "=n1.helios", "="+filepath.Join(o.dir, "n1.helios")).Replace(o.here(dsn))
	db, err := sql.Open("helios", dsn)
	pgtest.OK(o.t, err)
	defer db.Close()
	harness.Exec(o.t, pgtest.Context(o.t), db, "CREATE TABLE visits (id int)")
}

// stop ends the companions with SIGTERM, and checks that the PostgreSQL servers keep running.
func (o *operatorOfDocs) stop() {
	o.t.Helper()
	for _, companion := range o.servers {
		pgtest.OK(o.t, companion.Process.Signal(syscall.SIGTERM))
	}
	for _, companion := range o.servers {
		pgtest.OK(o.t, companion.Wait())
	}
	if running := o.runningServers(); len(running) != len(o.servers) {
		o.t.Errorf("after the end of %d companions these servers run: %v", len(o.servers), running)
	}
}
