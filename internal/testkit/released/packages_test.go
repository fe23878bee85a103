package released

import (
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
)

// source returns a package at path in the module. It has one file, which may import the standard
// library and the packages in others.
func source(t *testing.T, path, text string, others ...Package) []Package {
	t.Helper()
	set := token.NewFileSet()
	file, err := parser.ParseFile(set, "x.go", "package x\n"+text, parser.SkipObjectResolution)
	must.OK(t, err)
	p, err := check(set, module+"/"+path, []*ast.File{file}, imports(others))
	must.OK(t, err)
	return append(others, p)
}

type imports []Package

func (all imports) Import(path string) (*types.Package, error) {
	for _, p := range all {
		if p.Types.Path() == path {
			return p.Types, nil
		}
	}
	return importer.ForCompiler(token.NewFileSet(), "gc", exportData).Import(path)
}

// exportData opens the types of a package. importer.Default would need GOROOT, which a test does not
// know if it was built with -trimpath.
func exportData(path string) (io.ReadCloser, error) {
	file, err := exec.Command("go", "list", "-export", "-f", "{{.Export}}", path).Output()
	if err != nil {
		return nil, err
	}
	return os.Open(strings.TrimSpace(string(file)))
}

func TestATypeMayMoveToAnotherPackage(t *testing.T) {
	const fields, uses = "struct{ A int `json:\"a\"` }", "; type U struct{ T *T `json:\"t\"` }"
	before := source(t, "x", "type T "+fields+"; func (*T) M() {}"+uses)
	names := GoNames(before, nil)
	for name, tt := range map[string]struct {
		path, there, here string
		broken            int
	}{
		"an alias":                  {"y", "type V " + fields + "; func (*V) M() {}", "type T = y.V", 0},
		"of an internal type":       {"internal/y", "type V " + fields + "; func (*V) M() {}", "type T = y.V", 0},
		"that lacks a method":       {"y", "type V " + fields, "type T = y.V", 1},
		"a type defined by another": {"internal/y", "type V " + fields, "type T y.V; func (*T) M() {}", 0},
	} {
		after := source(t, "x", `import y "`+module+"/"+tt.path+`"; `+tt.here+uses, source(t, tt.path, tt.there)...)
		broken, _ := Compare(names, GoNames(after, names))
		inJSON, _ := Compare(JSONFields(before, nil), JSONFields(after, names))
		if len(broken) != tt.broken || inJSON != nil {
			t.Errorf("%s: broken are %q and %q, want %d Go names", name, broken, inJSON, tt.broken)
		}
	}
}

func TestChangesOfGoNames(t *testing.T) {
	for name, tt := range map[string]struct {
		before, after    string
		broken, unlisted []string
	}{
		"a function is missing":       {`func F() {}`, ``, []string{"x.F: func() (is missing)"}, nil},
		"a parameter's type":          {`func F(a int) {}`, `func F(a string) {}`, []string{"x.F: func(int) (is now func(string))"}, nil},
		"a parameter's name":          {`func F(a func(b int)) {}`, `func F(b func(a int)) {}`, nil, nil},
		"an alias for the type":       {`func F(a int) {}`, `type n = int; func F(a n) {}`, nil, nil},
		"another result":              {`func F() int { return 0 }`, `func F() (int, error) { return 0, nil }`, []string{"x.F: func() int (is now func() (int, error))"}, nil},
		"more parameters":             {`func F(a []int) {}`, `func F(a ...int) {}`, []string{"x.F: func([]int) (is now func(...int))"}, nil},
		"a hidden type's name":        {`type T func(a); type a int`, `type T func(b); type b int`, nil, nil},
		"a new function":              {``, `func F() {}`, nil, []string{"x.F: func()"}},
		"a name that is not exported": {`func f() {}; type t struct{ A int }`, ``, nil, nil},
		"a field is missing":          {`type T struct{ A, B int }`, `type T struct{ A int }`, []string{"x.T.B: int (is missing)"}, nil},
		"a field's type":              {`type T struct{ A int }`, `type T struct{ A *int }`, []string{"x.T.A: int (is now *int)"}, nil},
		"a new field":                 {`type T struct{ A int }`, `type T struct{ B, A int }`, nil, []string{"x.T.B: int"}},
		"a field moved into an embedded struct": {
			`type T struct{ A int }`, `type base struct{ A int }; type T struct{ base }`, nil, nil,
		},
		"a method needs a pointer": {
			`type T int; func (T) M() {}`, `type T int; func (*T) M() {}`, []string{"x.T.M: func (T) M() (is now func (*T) M())"}, nil,
		},
		"an interface has a new method": {
			`type T interface{ A() }`, `type T interface{ A(); B(x int) }`, []string{"x.T: type interface { A() } (is now type interface { A(); B(int) })"}, nil,
		},
		"an interface that others cannot implement has one": {
			`type T interface{ A(); t() }`, `type T interface{ A(); B(); t() }`, nil, []string{"x.T.B: func (T) B()"},
		},
		"a constant's text":    {`const C = "a"`, `const C = "b"`, []string{`x.C: const untyped string = "a" (is now const untyped string = "b")`}, nil},
		"a constant's number":  {`const C = 1`, `const C = 2`, []string{"x.C: const untyped int = 1 (is now const untyped int = 2)"}, nil},
		"no longer comparable": {`type T struct{ a int }`, `type T struct{ a []int }`, []string{"x.T is comparable (is missing)"}, nil},
		"comparable":           {`type T struct{ a []int }`, `type T struct{ a int }`, nil, []string{"x.T is comparable"}},
		"an underlying type":   {`type T int`, `type T string`, []string{"x.T: type int (is now type string)"}, nil},
		"a type parameter": {
			`func F[A any](a A) {}`, `func F[A comparable](a A) {}`, []string{"x.F: func[A any](A) (is now func[A comparable](A))"}, nil,
		},
	} {
		t.Run(name, func(t *testing.T) {
			broken, unlisted := Compare(GoNames(source(t, "x", tt.before), nil), GoNames(source(t, "x", tt.after), nil))
			if !slices.Equal(broken, tt.broken) || !slices.Equal(unlisted, tt.unlisted) {
				t.Errorf("Compare =\n%q\n%q, want\n%q\n%q", broken, unlisted, tt.broken, tt.unlisted)
			}
		})
	}
}

func TestNamesOfInternalPackagesAreNotReleased(t *testing.T) {
	for _, path := range []string{"internal/x", "server/internal/x"} {
		if got := GoNames(source(t, path, `func F() {}`), nil); len(got) > 0 {
			t.Errorf("GoNames of %s = %q, want none", path, got)
		}
	}
}

func TestJSONFieldsHaveTheNamesAndTypesOfJSON(t *testing.T) {
	const text = `import "time"
type Level int
func (Level) MarshalText() ([]byte, error) { return nil, nil }
type base struct { Name string ` + "`json:\"name\"`" + ` }
type Inner struct { X int ` + "`json:\"x\"`" + ` }
type Plain struct { X int }
type answer struct {
	*base
	Untagged bool
	Hidden   int               ` + "`json:\"-\"`" + `
	ID       uint64            ` + "`json:\"id,omitempty,string\"`" + `
	At       *time.Time        ` + "`json:\"at\"`" + `
	Took     time.Duration     ` + "`json:\"took\"`" + `
	Level    Level             ` + "`json:\"level\"`" + `
	Raw      []byte            ` + "`json:\"raw\"`" + `
	Inner    map[string][]Inner ` + "`json:\"inner\"`" + `
	Base     base              ` + "`json:\"base\"`" + `
}`
	const want = `x.Inner x: number
x.answer Untagged: boolean
x.answer at: time.Time
x.answer base: object
x.answer id: string
x.answer inner: map of []x.Inner
x.answer level: string
x.answer name: string
x.answer raw: string
x.answer took: number
x.base name: string
`
	if got := string(JSONFields(source(t, "x", text), nil).Format()); got != want {
		t.Errorf("JSONFields =\n%swant\n%s", got, want)
	}
}

func TestATypeThatUsersCannotSeeMayBeRenamed(t *testing.T) {
	released := Entries{"cmd/helios.answer lag_ms": "number", "cmd/helios.answer name": "string"}
	for name, tt := range map[string]struct {
		now    Entries
		broken int
	}{
		"renamed":              {Entries{"cmd/helios.reply lag_ms": "number", "cmd/helios.reply name": "string", "cmd/helios.reply role": "string"}, 0},
		"renamed, with a loss": {Entries{"cmd/helios.reply name": "string", "cmd/helios.reply role": "string"}, 2},
		"with a loss":          {Entries{"cmd/helios.answer name": "string", "x.T lag_ms": "number", "x.T name": "string"}, 1},
	} {
		if broken, _ := Compare(released, KeepRenamed(released, tt.now)); len(broken) != tt.broken {
			t.Errorf("%s: %q is broken, want %d", name, broken, tt.broken)
		}
	}
	exported := Entries{"topology.Bulletin epoch": "number"}
	if broken, _ := Compare(exported, KeepRenamed(exported, Entries{"topology.News epoch": "number"})); len(broken) != 1 {
		t.Errorf("an exported type was renamed: broken = %q, want its field", broken)
	}
}

func TestVariablesReadByAConstantName(t *testing.T) {
	const text = `import "os"
const name = "HELIOS_B"
var _, _ = os.Getenv("HELIOS_A"), os.Getenv(name)
var _, _ = os.LookupEnv("HELIOS_C")
var _, _, _ = os.Getenv("HELIOS_TEST_D"), os.Getenv("TERM"), os.ExpandEnv("HELIOS_E")`
	if got, want := string(Variables(source(t, "x", text)).Format()), "HELIOS_A\nHELIOS_B\nHELIOS_C\n"; got != want {
		t.Errorf("Variables = %q, want %q", got, want)
	}
}
