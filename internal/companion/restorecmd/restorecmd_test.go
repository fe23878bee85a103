package restorecmd

import (
	"encoding/binary"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/must"

	"github.com/heliosdb/helios/internal/wait"
)

const (
	segmentName = "000000010000000000000003"
	historyName = "00000002.history"
)

// segment returns a small WAL segment of a system.
func segment(system uint64) []byte {
	b := make([]byte, 8192)
	binary.NativeEndian.PutUint64(b[24:], system)
	binary.NativeEndian.PutUint32(b[32:], uint32(len(b)))
	return b
}

// A standby is a data directory of system 7 with a wrapped command. Its archive is the directory "it's here".
type standby struct {
	t            *testing.T
	dir, command string
}

func newStandby(t *testing.T, command string) standby {
	s := standby{t, t.TempDir(), command}
	s.write("global/pg_control", binary.NativeEndian.AppendUint64(nil, 7))
	s.write("pg_wal/other", nil)
	s.write("it's here/"+segmentName, segment(7))
	s.write("it's here/"+historyName, []byte("1\t0/3000100\tno recovery target specified\n"))
	s.write("foreign", segment(8))
	s.write(ScriptFile, []byte(Script(command)))
	return s
}

func (s standby) write(name string, content []byte) {
	path := filepath.Join(s.dir, name)
	must.OK(s.t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, content, 0o600)))
}

func (s standby) has(name string) bool {
	_, err := os.Stat(filepath.Join(s.dir, name))
	return err == nil
}

// restore asks for a file as PostgreSQL does, and returns the exit code.
func (s standby) restore(name string) int {
	cmd := exec.Command("sh", "-c", strings.NewReplacer("%f", name, "%p", "pg_wal/RECOVERYXLOG", "%r", "oldest", "%%", "%").Replace(Wrap(Setting, s.command)))
	cmd.Dir = s.dir
	cmd.Run()
	code := cmd.ProcessState.ExitCode()
	if delivered := s.has("pg_wal/RECOVERYXLOG"); delivered != (code == 0) {
		s.t.Errorf("the exit code is %d, but the file exists: %v", code, delivered)
	}
	return code
}

func TestEveryFailureIsAMissingFile(t *testing.T) {
	const copies = `cp "it's here/%f" '%p'`
	for _, tt := range []struct {
		name, command, file string
		want                int
	}{
		{"segment", copies, segmentName, 0},
		{"history", copies, historyName, 0},
		{"placeholders, output and a comment", `echo %r; [ "%r%%f" = oldest%%''f ] && ` + copies + " # ) '", segmentName, 0},
		{"percent signs that are no placeholders", `[ %2F% = "$(printf '\0452F\045')" ] && ` + copies, segmentName, 0},
		{"missing", copies, "00000003.history", 1},
		{"no such program", "pgbackrst archive-get %f %p", segmentName, 1},
		{"syntax error", "cp '%f %p", segmentName, 2},
		{"killed", "kill -TERM $$", segmentName, 1},
		{"fails after writing", copies + "; exit 200", segmentName, 1},
		{"no file", "true", historyName, 1},
		{"empty history", ": > %p", historyName, 1},
		{"error page as history", "echo Not Found > %p", historyName, 1},
		{"empty segment", ": > %p", segmentName, 1},
		{"long segment", copies + " && echo >> %p", segmentName, 1},
		{"segment of another cluster", "cp foreign %p", segmentName, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newStandby(t, tt.command)
			s.write(NeededFile, nil) // a busy machine needs the time
			if got := s.restore(tt.file); got != tt.want {
				t.Errorf("%s exits with %d, want %d", tt.command, got, tt.want)
			}
			if left, _ := filepath.Glob(filepath.Join(s.dir, CopyPattern)); len(left) > 0 {
				t.Errorf("%v is left", left)
			}
		})
	}
}

// hangs waits until the test removes its directory.
const hangs = `echo >> calls; while [ -f foreign ]; do sleep 0.1; done`

func TestACommandThatHangsIsGivenUpAndNotRepeated(t *testing.T) {
	t.Parallel()
	s := newStandby(t, hangs)
	first := s.restore(segmentName)
	s.command = `cp "it's here/%f" %p`
	s.write(ScriptFile, []byte(Script(s.command)))
	if second := s.restore(segmentName); first != 1 || second != 1 || !s.has(LateFile) {
		t.Errorf("the calls exit with %d and %d, want 1 twice; %s exists: %v", first, second, LateFile, s.has(LateFile))
	}
}

func TestASlowCommandSucceedsWhileTheArchiveIsNeeded(t *testing.T) {
	t.Parallel()
	s := newStandby(t, `sleep 3; cp "it's here/%f" %p`)
	s.write(NeededFile, nil)
	if got := s.restore(segmentName); got != 0 {
		t.Errorf("the call exits with %d, want 0", got)
	}
}

func TestTheCommandRunsUnchangedOutsideAStandbyOfACompanion(t *testing.T) {
	recovery, backup := newStandby(t, "exit 200"), newStandby(t, "exit 200")
	recovery.write("recovery.signal", nil)
	must.OK(t, os.Remove(filepath.Join(backup.dir, ScriptFile)))
	if first, second := recovery.restore(segmentName), backup.restore(segmentName); first != 200 || second != 200 {
		t.Errorf("the command exits with %d in a point-in-time recovery and with %d without the script, want 200", first, second)
	}
}

func TestWrapIsReversible(t *testing.T) {
	for _, setting := range Settings {
		for _, command := range []string{"", "cp %%f %r", `echo 'it'\''s' # %r`} {
			if twice := Wrap(setting, Wrap(setting, command)); twice != Wrap(setting, command) || Unwrap(twice) != command {
				t.Errorf("%s: %q, wrapped twice, is %q", setting, command, twice)
			}
		}
	}
}

func TestAWrappedCommandHasOnlyPlaceholdersThatPostgreSQLKnows(t *testing.T) {
	for _, tt := range []struct{ setting, command, want string }{
		{Setting, "get %f %p %r 100%%", "get %f %p %r 100%%"},
		{Setting, "curl host/wal%2F%f -o %p", "curl host/wal%%2F%f -o %p"},
		{Setting, "echo %%%x 100%", "echo %%%%x 100%%"},
		{"recovery_end_command", "date +%F %r %f %p", "date +%%F %r %%f %%p"},
		{"archive_cleanup_command", "date +%F", "date +%%F"},
	} {
		wrapped := Wrap(tt.setting, tt.command)
		if got := Unwrap(wrapped); got != tt.want || Wrap(tt.setting, wrapped) != wrapped {
			t.Errorf("%s = %q is wrapped as %q, want the command %q, also when it is wrapped again", tt.setting, tt.command, wrapped, tt.want)
		}
	}
}

func TestACleanupRunsButNeitherFailsNorHangs(t *testing.T) {
	for _, rest := range []string{"true # comment", "no-such-program", "kill -9 $$", "while [ -e \"$PWD/ran\" ]; do sleep 1; done"} {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", Wrap("recovery_end_command", "touch 'ran'; "+rest))
		cmd.Dir = t.TempDir()
		if err := cmd.Run(); err != nil {
			t.Errorf("%q: %v, want success", rest, err)
		}
		if err := wait.Until(t.Context(), 10*time.Millisecond, func() (bool, error) {
			_, err := os.Stat(filepath.Join(cmd.Dir, "ran"))
			return err == nil, nil
		}); err != nil {
			t.Errorf("%q was not run: %v", rest, err)
		}
	}
}
