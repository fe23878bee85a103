package harness

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
)

// Output returns a writer for the output of a process. It logs each line in the test, after name.
func Output(t testing.TB, name string) io.Writer { return lineOutput{t, name} }

type lineOutput struct {
	t    testing.TB
	name string
}

func (o lineOutput) Write(p []byte) (int, error) {
	for line := range bytes.Lines(p) {
		o.t.Logf("%s: %s", o.name, bytes.TrimSpace(line))
	}
	return len(p), nil
}

// LogText keeps a log in memory. It is safe for concurrent use.
type LogText struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *LogText) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *LogText) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// ContainsAll reports whether s contains each of the words.
func ContainsAll(s string, words ...string) bool {
	return !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(s, w) })
}
