package pgctl

import (
	"context"
	"path/filepath"
)

// toolParent is the name of an environment variable. If it contains a directory, the test program
// calls runTool with that directory, and runs no tests.
const toolParent = "HELIOS_TEST_TOOL_PARENT"

// slowTool is an initdb that never ends. Its child gets no signal when its parent dies,
// like a server that performs recovery.
const slowTool = `#!/bin/sh
sh -c 'echo $$ >"$0.new"; mv "$0.new" "$0"; exec sleep 600' "$2.child" &
echo $$ >"$2.new"
mv "$2.new" "$2.tool"
wait
`

// slowInstance returns a server in dir whose initdb is slowTool.
func slowInstance(dir string) (*Instance, error) {
	return New(Config{Binaries: Binaries{Dir: dir, Version: 150000}, Dir: filepath.Join(dir, "data"), Detached: true})
}

// runTool replaces the tests in a process in which toolParent is set.
func runTool(dir string) error {
	i, err := slowInstance(dir)
	if err != nil {
		return err
	}
	return i.Init(context.Background())
}
