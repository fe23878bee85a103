package driver_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	gotoken "go/token"
	"go/types"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// documentedDSN is the connection string of the programs and commands in the documentation. Its
// hosts do not exist, so tests replace it before they run an example.
const documentedDSN = "helios://app@db1,db2,db3/shop"

// A page is one file of the documentation.
type page struct {
	path   string // relative to the root of the repository
	blocks []block
	anchor map[string]bool // anchors of the headings
	links  []link
}

// A block is an example: the text between two lines of backquotes.
type block struct {
	at       string // file:line
	language string
	text     string
	exempt   bool // true if the example is not run or compiled; the line before it says why
}

// A link leads to a heading of the documentation or to a file of the repository.
type link struct{ at, target string }

var (
	exemption  = regexp.MustCompile(`^<!-- not (run|compiled): .+ -->$`)
	inlineLink = regexp.MustCompile(`\]\(([^()\s]+)\)`)
	codeSpan   = regexp.MustCompile("`[^`]*`")
	notInSlug  = regexp.MustCompile(`[^\p{L}\p{N}\p{M}_ -]`)
)

// documentation returns README.md, that of the examples, and all pages below docs.
func documentation(t *testing.T) map[string]*page {
	t.Helper()
	pages := map[string]*page{"README.md": readPage(t, "README.md"), "examples/README.md": readPage(t, "examples/README.md")}
	pgtest.OK(t, filepath.WalkDir("../../docs", func(path string, _ fs.DirEntry, err error) error {
		if filepath.Ext(path) == ".md" {
			path = strings.TrimPrefix(filepath.ToSlash(path), "../../")
			pages[path] = readPage(t, path)
		}
		return err
	}))
	return pages
}

func readPage(t *testing.T, path string) *page {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../..", path))
	pgtest.OK(t, err)
	p := &page{path: path, anchor: map[string]bool{}}
	var open *block
	previous, number := "", 0
	for line := range strings.Lines(string(text)) {
		number++
		line = strings.TrimRight(line, "\n")
		at := fmt.Sprintf("%s:%d", path, number)
		language, fence := strings.CutPrefix(line, "```")
		switch {
		case fence && open == nil:
			open = &block{at: at, language: language, exempt: exemption.MatchString(previous)}
		case fence:
			p.blocks = append(p.blocks, *open)
			open = nil
		case open != nil:
			open.text += line + "\n"
		default:
			p.readLine(at, line)
		}
		previous = line
	}
	if open != nil {
		t.Errorf("%s: the example does not end", open.at)
	}
	return p
}

// readLine records the heading or the links of a line that is not part of an example.
func (p *page) readLine(at, line string) {
	if text := strings.TrimLeft(line, "#"); text != line && strings.HasPrefix(text, " ") {
		slug := slugOf(text)
		for n, first := 1, slug; p.anchor[slug]; n++ {
			slug = fmt.Sprintf("%s-%d", first, n)
		}
		p.anchor[slug] = true
	}
	for _, found := range inlineLink.FindAllStringSubmatch(codeSpan.ReplaceAllString(line, "code"), -1) {
		p.links = append(p.links, link{at, found[1]})
	}
}

// slugOf returns the anchor that GitHub gives a heading.
func slugOf(heading string) string {
	heading = inlineLink.ReplaceAllString(strings.ToLower(strings.TrimSpace(heading)), "]")
	return strings.ReplaceAll(notInSlug.ReplaceAllString(heading, ""), " ", "-")
}

// Every relative link in the documentation leads to a file, and to a heading if it names one.
func TestDocsLinksLeadSomewhere(t *testing.T) {
	tier.Quick(t)
	pages := documentation(t)
	for _, p := range pages {
		for _, l := range p.links {
			target, err := url.Parse(l.target)
			if err != nil || target.Scheme != "" {
				continue
			}
			path := p.path
			if target.Path != "" {
				path = filepath.ToSlash(filepath.Join(filepath.Dir(p.path), target.Path))
			}
			if _, err := os.Stat(filepath.Join("../..", path)); err != nil {
				t.Errorf("%s: %s: there is no file %s", l.at, l.target, path)
				continue
			}
			if target.Fragment == "" {
				continue
			}
			if pages[path] == nil {
				pages[path] = readPage(t, path)
			}
			if !pages[path].anchor[target.Fragment] {
				t.Errorf("%s: %s: %s has no such heading", l.at, l.target, path)
			}
		}
	}
}

// The index leads to every page, and most pages are in the folder of their subject.
func TestDocsHaveAnIndex(t *testing.T) {
	tier.Quick(t)
	const maxTop = 6
	pages := documentation(t)
	listed := map[string]bool{"docs/README.md": true}
	for _, l := range pages["docs/README.md"].links {
		listed["docs/"+l.target] = true
	}
	top := 0
	for path := range pages {
		if !strings.HasPrefix(path, "docs/") {
			continue
		}
		if !listed[path] {
			t.Errorf("docs/README.md has no link to %s", path)
		}
		if strings.Count(path, "/") == 1 {
			top++
		}
	}
	if top > maxTop {
		t.Errorf("docs has %d pages at its top, want at most %d", top, maxTop)
	}
}

// importedByExamples are the packages that Go fragments in the documentation may use.
const importedByExamples = `bytes context database/sql encoding/json errors fmt io log log/slog net net/http os strings time
	github.com/jackc/pgx/v5 github.com/jackc/pgx/v5/pgconn github.com/jackc/pgx/v5/pgtype github.com/jackc/pgx/v5/pgxpool
	github.com/XSAM/otelsql github.com/prometheus/client_golang/prometheus github.com/prometheus/client_golang/prometheus/promhttp
	go.opentelemetry.io/otel/metric/noop
	github.com/heliosdb/helios github.com/heliosdb/helios/heliospgx github.com/heliosdb/helios/httpsession github.com/heliosdb/helios/wal/relay
	github.com/heliosdb/helios/heliosotel github.com/heliosdb/helios/heliospq github.com/heliosdb/helios/heliosprom github.com/heliosdb/helios/heliosdebug`

// Go fragments in the documentation compile. A fragment has declarations, or statements that may
// use the variables ctx and db.
func TestDocsFragmentsCompile(t *testing.T) {
	tier.CI(t)
	set := gotoken.NewFileSet()
	config := types.Config{Importer: exportedTypes(t, set)}
	for _, p := range documentation(t) {
		for _, b := range p.blocks {
			if b.language != "go" || b.exempt || isProgram(b) {
				continue
			}
			file, err := parseFragment(set, b)
			if err != nil {
				t.Error(err)
				continue
			}
			config.Error = func(err error) {
				// Soft errors, such as an unused variable, are allowed in a fragment.
				if problem, ok := errors.AsType[types.Error](err); ok && !problem.Soft {
					t.Errorf("%s: line %d of the example: %s", b.at, set.Position(problem.Pos).Line-1, problem.Msg)
				}
			}
			config.Check("fragment", set, []*ast.File{file}, nil) // config.Error receives the errors
		}
	}
}

// parseFragment completes a fragment to a Go file and parses it. The fragment begins in the file's
// second line.
func parseFragment(set *gotoken.FileSet, b block) (*ast.File, error) {
	var head strings.Builder
	head.WriteString("package fragment; ")
	for path := range strings.FieldsSeq(importedByExamples) {
		fmt.Fprintf(&head, "import %q; ", path)
	}
	file, err := parser.ParseFile(set, b.at, head.String()+"//\n"+b.text, parser.SkipObjectResolution)
	if err == nil {
		return file, nil
	}
	head.WriteString("func _(ctx context.Context, db *sql.DB) error { { //\n")
	return parser.ParseFile(set, b.at, head.String()+b.text+"}; return nil }", parser.SkipObjectResolution)
}

// exportedTypes returns an importer for the packages in importedByExamples.
func exportedTypes(t *testing.T, set *gotoken.FileSet) types.Importer {
	t.Helper()
	args := append([]string{"list", "-export", "-deps", "-json=ImportPath,Export"}, strings.Fields(importedByExamples)...)
	exports := map[string]string{}
	for dec := json.NewDecoder(strings.NewReader(harness.Succeed(t, "go", args...))); ; {
		var p struct{ ImportPath, Export string }
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		exports[p.ImportPath] = p.Export
	}
	return importer.ForCompiler(set, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
}

// isProgram reports whether an example is a complete program.
func isProgram(b block) bool {
	return b.language == "go" && strings.HasPrefix(b.text, "package main\n")
}

// Programs and commands in the documentation work with a primary and a replica.
func TestDocsProgramsRun(t *testing.T) {
	tier.Nightly(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	bin := filepath.Dir(harness.Helios(t))
	t.Setenv("PATH", bin+string(filepath.ListSeparator)+os.Getenv("PATH"))
	t.Setenv("DSN", c.DSN())
	for _, p := range documentation(t) {
		for _, b := range p.blocks {
			switch {
			case b.exempt:
			case isProgram(b):
				t.Run(b.at, func(t *testing.T) {
					needDSN(t, b.text)
					dir := t.TempDir()
					source := filepath.Join(dir, "main.go")
					text := strings.NewReplacer(documentedDSN+"?", c.DSN()+"&", documentedDSN, c.DSN()).Replace(b.text)
					pgtest.OK(t, os.WriteFile(source, []byte(text), 0o600))
					t.Logf("%s", harness.Succeed(t, harness.BuildGo(t, filepath.Join(dir, "program"), source)))
				})
			case b.language == "sh" && strings.Contains(b.text, documentedDSN):
				t.Run(b.at, func(t *testing.T) {
					needDSN(t, b.text)
					t.Logf("%s", harness.Succeed(t, "sh", "-euc", strings.NewReplacer(documentedDSN+"?", "$DSN&", documentedDSN, "$DSN").Replace(b.text)))
				})
			case b.language == "console" && strings.HasPrefix(b.text, "$ helios route "): // needs no server
				t.Run(b.at, func(t *testing.T) {
					command, want, _ := strings.Cut(strings.TrimPrefix(b.text, "$ "), "\n")
					start, isCut := strings.CutSuffix(want, "…\n")
					if got := harness.Succeed(t, "sh", "-euc", "cd testdata/logs; "+command); got != want && (!isCut || !strings.HasPrefix(got, start)) {
						t.Errorf("%s prints\n%s", command, got)
					}
				})
			}
		}
	}
}

// needDSN fails the test if an example could connect to a server that is not the test's.
func needDSN(t *testing.T, text string) {
	t.Helper()
	rest := strings.ReplaceAll(text, documentedDSN, "")
	if rest == text || strings.Contains(rest, "://") || regexp.MustCompile(`\bdb\d|\d+\.\d+\.\d+\.\d+|localhost`).MatchString(rest) {
		t.Fatalf("the example must connect to %s, which the test replaces, and to nothing else", documentedDSN)
	}
}
