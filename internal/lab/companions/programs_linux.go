package companions

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// programs are the PostgreSQL programs that a companion starts.
var programs = map[string]bool{
	"postgres": true, "initdb": true, "pg_basebackup": true, "pg_rewind": true, "pg_controldata": true,
}

// endPatience is the time that processes may take to end after SIGKILL.
const endPatience = 5 * time.Second

// endPrograms kills every PostgreSQL program that works in dir or has dir in its arguments, and
// every companion whose state is in dir. It also kills a child that a killed companion has forked,
// and that has not executed its program yet. It returns when none of these processes is left.
func endPrograms(dir string) error {
	for deadline := time.Now().Add(endPatience); ; time.Sleep(time.Millisecond) {
		pids, err := programsIn(dir)
		if err != nil || len(pids) == 0 {
			return err
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("processes %v still run %v after SIGKILL", pids, endPatience)
		}
		for _, pid := range pids {
			if err := syscall.Kill(pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
				return err
			}
		}
	}
}

// programsIn returns the PIDs of the processes that endPrograms kills. It ignores processes that it
// may not read.
func programsIn(dir string) ([]int, error) {
	names, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		return nil, err
	}
	var found []int
	for _, name := range names {
		if !isProgramIn(name, dir) {
			continue
		}
		pid, err := strconv.Atoi(filepath.Base(name))
		if err != nil {
			return nil, err
		}
		found = append(found, pid)
	}
	return found, nil
}

// isProgramIn reports whether endPrograms kills the process with the given directory in /proc.
func isProgramIn(process, dir string) bool {
	at, _ := os.Readlink(process + "/cwd") // an ended process has none
	program, told, err := programOf(process)
	isInside := strings.HasPrefix(at, dir+"/")
	switch {
	case err != nil: // the process is ending
		return isInside
	case strings.Contains(told, "\x00--state="+dir+"/"): // a companion, or its child before exec
		return true
	case programs[strings.TrimSuffix(filepath.Base(program), " (deleted)")]:
		return isInside || strings.Contains(told, dir+"/") || hasData(process, dir)
	default: // perhaps a shell that has not started the server yet
		return strings.HasPrefix(told, "sh\x00-c\x00") && hasData(process, dir)
	}
}

// hasData reports whether a process has PGDATA below dir in its environment. initdb sets it for the
// servers and shells that it starts.
func hasData(process, dir string) bool {
	env, _ := os.ReadFile(process + "/environ")
	return strings.Contains("\x00"+string(env), "\x00PGDATA="+dir+"/")
}

// programOf returns the program and the command line of a process. If the process is changing to
// another program (exec), programOf waits until both results belong to the same program.
func programOf(process string) (program, told string, err error) {
	for range 100 { // limited, since a few processes have no command line
		before, err := os.Readlink(process + "/exe")
		if err != nil {
			return "", "", err
		}
		line, _ := os.ReadFile(process + "/cmdline")
		if program, err = os.Readlink(process + "/exe"); err != nil {
			return "", "", err
		}
		if told = string(line); told != "" && program == before {
			break
		}
		time.Sleep(10 * time.Microsecond)
	}
	return program, told, nil
}
