package pgfiles

import (
	"slices"
	"testing"
)

func TestPasswordFilesAreReadAsByLibpq(t *testing.T) {
	for name, tt := range map[string]struct {
		text string
		want []string
	}{
		"plain":                      {"*:*:*:app:secret\n", []string{"secret"}},
		"no line end":                {"*:*:*:app:secret", []string{"secret"}},
		"line ends of Windows":       {"*:*:*:app:a\r\n*:*:*:app:b\r\n", []string{"a", "b"}},
		"escaped colon":              {`*:*:*:app:a\:b`, []string{"a:b"}},
		"escaped backslash":          {`*:*:*:app:a\\b`, []string{`a\b`}},
		"escaped letter":             {`*:*:*:app:a\bc`, []string{"abc"}},
		"backslash at the end":       {`*:*:*:app:a\`, []string{`a\`}},
		"colon after the password":   {"*:*:*:app:a:b", []string{"a"}},
		"space at the end":           {"*:*:*:app:a \n", []string{"a "}},
		"address with colons":        {`\:\:1:*:*:app:a`, []string{"a"}},
		"comment and too few fields": {"# host:port:db:user:password\n\nsecret\n*:*:*:app:a", []string{"a"}},
	} {
		var got []string
		for _, line := range PassLines(tt.text) {
			got = append(got, line.Password)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: the passwords in %q are %q, want %q", name, tt.text, got, tt.want)
		}
	}
}

func FuzzPassLines(f *testing.F) {
	f.Add("# comment\n\\#h:5432:*:a\\:b:c\\\\d:rest\r\n")
	f.Fuzz(func(t *testing.T, text string) {
		for _, line := range PassLines(text) {
			line.Password += "." // a file cannot have a password that ends with a carriage return
			if again := PassLines(line.Text()); !slices.Equal(again, []PassLine{line}) {
				t.Errorf("%q is read as %q, want %q", line.Text(), again, line)
			}
		}
	})
}
