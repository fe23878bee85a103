package confline

import "testing"

func TestLinesAreReadAsByPostgreSQL(t *testing.T) {
	for line, want := range map[string][2]string{
		"# port = 1\n":                      {"", ""},
		"Port 5432\r\n":                     {"port", "5432"},
		"include'a.conf'":                   {"include", "a.conf"},
		"ssl_cert_file = 'a.crt' # it's on": {"ssl_cert_file", "a.crt"},
		`a.b = 'x''y\'z\101\n'`:             {"a.b", "x'y'zA\n"},
		`zone = "a # b" # c`:                {"zone", `"a # b"`},
	} {
		if name, value, err := Parse(line); err != nil || [2]string{name, value} != want {
			t.Errorf("Parse(%q) = %q, %q, %v, want %q", line, name, value, err, want)
		}
	}
}

func FuzzWrittenValueIsParsedAgain(f *testing.F) {
	for _, seed := range []string{"", "a b", "it's", `\`, "a\nb\r", `"a`, "=", "a = '"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if name, _, err := Parse(text); name == "" && err == nil && text != "" && text[0] > '#' {
			t.Errorf("Parse(%q) ignores the line", text)
		}
		for _, written := range []string{Quote(text), QuoteIfNeeded(text)} {
			if _, value, err := Parse("a = " + written + ` # "`); err != nil || value != text {
				t.Errorf("Parse of %s = %q, %v, want %q", written, value, err, text)
			}
		}
	})
}
