package engine_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/stage"
	"github.com/heliosdb/helios/internal/testkit/stored"
)

// A storedToken is a token and the text that an earlier release wrote for it.
type storedToken struct {
	token helios.Token
	text  string
}

func storedTokens(t *testing.T, files string) []storedToken {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(files, "tokens.txt"))
	must.OK(t, err)
	var tokens []storedToken
	for line := range strings.Lines(string(content)) {
		var r storedToken
		if _, err := fmt.Sscan(line, &r.token.SystemID, (*uint32)(&r.token.Timeline), (*uint64)(&r.token.LSN), &r.text); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		tokens = append(tokens, r)
	}
	if len(tokens) != 3 {
		t.Fatalf("%s has %d tokens, want 3", files, len(tokens))
	}
	return tokens
}

func TestTokenTextIsCompatibleWithEarlierReleases(t *testing.T) {
	stored.Each(t, func(t *testing.T, files string) {
		for _, r := range storedTokens(t, files) {
			if got, err := helios.ParseToken(r.text); err != nil || got != r.token {
				t.Errorf("ParseToken(%q) = %+v, %v; want %+v", r.text, got, err, r.token)
			}
			if got := r.token.String(); got != r.text {
				t.Errorf("String() = %q, want %q, the text of an earlier release", got, r.text)
			}
		}
	})
}

func TestATokenOfAnEarlierReleaseExcludesStaleReplicas(t *testing.T) {
	stored.Each(t, func(t *testing.T, files string) {
		token, err := helios.ParseToken(storedTokens(t, files)[0].text) // the position of the first commit
		must.OK(t, err)
		sameSystem := func(s *stage.Stage) { s.SystemID = token.SystemID }
		stage.PlayPrepared(t, "15.18", 2, stage.Rare, sameSystem, func(s *stage.Stage) {
			s.Node(2).StopReplay()
			s.Exec(s.Context(), s.DB, stage.Insert)
			if at := s.Node(1).Position().LSN; at != token.LSN {
				s.Fatalf("the commit ends at %s, want the token's %s", at, token.LSN)
			}
			without, with := helios.NewSession(), helios.NewSession()
			with.Advance(token)
			if got := s.ReadNode(helios.WithSession(s.Context(), without), s.DB); got != "n2" {
				s.Errorf("a read without the token was answered by %s, want the replica", got)
			}
			if got := s.ReadNode(helios.WithSession(s.Context(), with), s.DB); got != "n1" {
				s.Errorf("a read with the token was answered by %s, want the primary: the replica is stale", got)
			}
		})
	})
}
