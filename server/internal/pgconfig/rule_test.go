package pgconfig

import (
	"slices"
	"strings"
	"testing"
)

func TestParseRule(t *testing.T) {
	for line, want := range map[string]string{ // "" for a refusal
		"host\ta b all md5":                        "host a b all md5",
		"  host   a, b  \"c d\" all md5 # comment": `host a,b "c d" all md5`,
		"host a b 10.0.0.0 255.0.0.0 md5":          "host a b 10.0.0.0 255.0.0.0 md5",
		"host a b 10.0.0.0 md5":                    "",
		"host a b all md5\nhost all all all trust": "",
		`host a b all md5 \`:                       "",
		`host a b all md5 x\ #`:                    "",
		"host a ,b c all md5":                      "",
		`host a "b all md5`:                        "",
		"host a b,@/etc/passwd all md5":            "",
		"include /etc/passwd a b c":                "",
		"local all all trust":                      "",
		"":                                         "",
	} {
		if r, err := ParseRule(line); r.String() != want || (err == nil) != (want != "") {
			t.Errorf("ParseRule(%q) = %q, %v; want %q", line, r, err, want)
		}
	}
}

func FuzzParseRule(f *testing.F) {
	f.Add(`hostssl a,"b c" +d 10.0.0.0 255.0.0.0 ldap ldapbindpasswd="x y" # z`)
	f.Fuzz(func(t *testing.T, line string) {
		r, err := ParseRule(line)
		if err != nil {
			return
		}
		if again, err := ParseRule(r.String()); err != nil || !slices.EqualFunc(again, r, slices.Equal) {
			t.Fatalf("%q is printed as %q, which parses as %q, %v", line, r, again, err)
		}
		file := HBAFile{above: []string{"local all all peer"}, Rules: []string{r.String()}}
		if read, err := ParseHBAFile(file.String()); err != nil || !slices.Equal(read.Rules, file.Rules) {
			t.Fatalf("%q comes back from a file as %q, %v", r, read.Rules, err)
		}
		ScrubRule(ShownRule(line), line)
	})
}

func TestSecretsOfRulesAreHidden(t *testing.T) {
	const rule = `host a b all ldap ldapserver=x ldapbindpasswd="s3cret one" radiussecrets=s3cret2,s3cret3 s3cret4`
	shown := ShownRule(rule)
	if want := "host a b all ldap ldapserver=x ldapbindpasswd=(hidden) radiussecrets=(hidden) (hidden)"; shown != want {
		t.Errorf("ShownRule = %s, want %s", shown, want)
	}
	if got := ScrubRule("wrong: s3cret one, s3cret3, s3cret4", rule); strings.Contains(got, "s3cret") {
		t.Errorf("ScrubRule = %s", got)
	}
	if left, err := ChangeRules([]string{rule}, nil, []string{shown}, false); err != nil || len(left) > 0 {
		t.Errorf("after the removal of the rule as it is shown: %q, %v", left, err)
	}
}

func TestARejectionDoesNotEndUpBelowTheRuleThatItPrecedes(t *testing.T) {
	reject, admit := "host all bad all reject", "host all +staff all md5"
	for _, stored := range [][]string{{admit}, {admit, reject}} {
		if rules, err := ChangeRules(stored, []string{reject, admit}, nil, false); err == nil {
			t.Errorf("%q becomes %q, want a refusal", stored, rules)
		}
		if rules, err := ChangeRules(stored, []string{reject, admit}, nil, true); err != nil || !slices.Equal(rules, []string{reject, admit}) {
			t.Errorf("with first, %q becomes %q, %v", stored, rules, err)
		}
	}
}

func TestChangesOfRulesCanBeRepeated(t *testing.T) {
	a, b, c := "host a a all md5", "host b b all md5", "host c c all md5"
	for name, tt := range map[string]struct {
		add, remove []string
		first       bool
		want        []string
	}{
		"add":        {add: []string{c, a, c}, want: []string{a, b, c}},
		"add first":  {add: []string{c, b}, first: true, want: []string{c, b, a}},
		"remove":     {remove: []string{"host  a a all  md5", c}, want: []string{b}},
		"to the end": {add: []string{a}, remove: []string{a}, want: []string{b, a}},
	} {
		rules := []string{a, b}
		for range 2 {
			var err error
			if rules, err = ChangeRules(rules, tt.add, tt.remove, tt.first); err != nil || !slices.Equal(rules, tt.want) {
				t.Errorf("%s: %q, %v; want %q", name, rules, err, tt.want)
			}
		}
	}
}

const (
	fileWithTLS = "# own\nlocal all all peer\nhostssl replication helios all cert\nhostssl postgres helios all cert\nhostssl all all all scram-sha-256\n"
	filePlain   = "local all all peer\nhost all all 127.0.0.1/32 scram-sha-256\nhost replication all 127.0.0.1/32 scram-sha-256\n"
)

func TestRulesGoAfterThoseOfTheCompanions(t *testing.T) {
	f, _ := ParseHBAFile(fileWithTLS, "helios")
	f.Rules = []string{"host a b all reject"}
	if want := "postgres helios all cert\n" + beginLine + "\nhost a b all reject\n" + endLine + "\nhostssl all all"; !strings.Contains(f.String(), want) {
		t.Errorf("the file is\n%s", f)
	}
	if _, err := ParseHBAFile(strings.Replace(f.String(), endLine, "", 1)); err == nil {
		t.Error("a file without the last line of the rules is accepted")
	}
	f, err := ParseHBAFile(f.String(), "helios")
	f.Rules = nil
	if err != nil || f.String() != fileWithTLS {
		t.Errorf("without rules the file is\n%s%v", f, err)
	}
}

func TestRulesThatCouldLockOutCompanionsAreRefused(t *testing.T) {
	certificate, password := Login{Role: "helios", TLS: true}, Login{Role: "postgres"}
	for _, tt := range []struct {
		file  string
		login Login
		rule  string
		safe  bool
	}{
		{fileWithTLS, certificate, "host all,replication all all reject", true},
		{"host a b all md5\n" + fileWithTLS, certificate, "host all all all scram-sha-256", false},
		{"host a b all md5\n" + fileWithTLS, certificate, "hostnossl all all all reject", true},
		{strings.ReplaceAll(fileWithTLS, "helios all", "helios 10.0.0.1/32"), certificate, "host replication all all reject", false},
		{filePlain, password, "host all all 10.0.0.0/8 scram-sha-256", true},
		{filePlain, password, "host all app all reject", true},
		{filePlain, password, "host shop all all reject", true},
		{filePlain, password, "host all all 10.0.0.0/8 reject", false},
		{filePlain, password, "hostssl replication all all cert", false},
		{filePlain, password, `host sameuser "postgres" all reject`, false},
		{filePlain, password, "host all +admins all reject", false},
		{filePlain, password, "host /^p app,/s$ all reject", false},
		{filePlain, password, "hostssl all all all scram-sha-256 clientcert=verify-ca", false},
		{filePlain + "include more.conf\n", password, "host all all all scram-sha-256", false},
	} {
		f, err := ParseHBAFile(tt.file, tt.login.Role)
		f.Rules = []string{tt.rule}
		if refusal := f.CheckLogins([]Login{tt.login}); err != nil || (refusal == nil) != tt.safe {
			t.Errorf("%q in\n%s: %v, %v; want safe = %v", tt.rule, tt.file, err, refusal, tt.safe)
		}
	}
}
