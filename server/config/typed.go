package config

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// pathKeys are the settings that name files or directories.
var pathKeys = []string{"pgdata", "state", "tls", "token_file", "read_token_file", "on_role_change", "pg_bin"}

// set sets k to a text as users write it in a file, an environment file or a unit, where no shell
// removes quotes or replaces ~ and variables. Quotes and spaces around the text are removed. ~ and
// variables are refused: their meaning depends on who starts the companion, and with a wrong pgdata it
// would create an empty cluster.
//
// A path that exists as it is written keeps its meaning, with a warning, because a cluster may be there.
func (k key) set(text string) (warning string, err error) {
	meant, err := k.meaning(text)
	isUnusualPath := (err != nil || meant != text) && slices.Contains(pathKeys, k.name)
	if isUnusualPath && (exists(text) || (k.name == "pgdata" && exists(filepath.Clean(text)+".helios"))) {
		path := text
		makeAbsolute(&path)
		return fmt.Sprintf("%s exists, so the quotes, spaces, ~ or $ in the value count as part of the path", path), k.value.Set(text)
	}
	if err != nil {
		return "", err
	}
	return "", k.value.Set(meant)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// meaning returns text without the quotes around it and around the items of a list.
func (k key) meaning(text string) (string, error) {
	text = unquoted(text)
	separator := "\x00" // no value has it
	switch k.value.(type) {
	case *cloneCommand: // it has quotes of its own, and may pass variables to a shell
		return text, nil
	case *list, *networks:
		separator = ","
	}
	if k.name == "pg_bin" {
		separator = string(filepath.ListSeparator)
	}
	items := strings.Split(text, separator)
	for i := range items {
		items[i] = unquoted(items[i])
		if err := k.checkLiteral(items[i]); err != nil {
			return "", err
		}
	}
	return strings.Join(items, separator), nil
}

const (
	doubleQuotes = `"“”„«»`
	singleQuotes = "'‘’‚`"
)

// unquoted removes white space and pairs of quotes around text.
func unquoted(text string) string {
	text = strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || r == '\u200b' || r == '\ufeff' })
	first, n := utf8.DecodeRuneInString(text)
	last, m := utf8.DecodeLastRuneInString(text[n:])
	for _, quotes := range []string{doubleQuotes, singleQuotes} {
		if inner := text[n : len(text)-m]; strings.ContainsRune(quotes, first) && strings.ContainsRune(quotes, last) && !strings.ContainsAny(inner, quotes) {
			return unquoted(inner)
		}
	}
	return text
}

// variable matches $NAME, ${NAME} and Kubernetes' $(NAME).
var variable = regexp.MustCompile(`^\$.*|\$[A-Za-z_]\w*|\$[{(][^})]*[})]?`)

// checkLiteral returns an error if a value has characters that were meant for a shell.
func (k key) checkLiteral(value string) error {
	isPath := slices.Contains(pathKeys, k.name)
	const quotes = doubleQuotes + singleQuotes
	switch found := variable.FindString(value); {
	case strings.TrimLeft(value, quotes) != value, isPath && strings.TrimRight(value, quotes) != value:
		return fmt.Errorf("the quotes in %s do not enclose the whole value; use one pair of single quotes", value)
	case isPath && strings.HasPrefix(value, "~"):
		return fmt.Errorf("~ in %s is not replaced by a home directory; write the full path", value)
	case found == "", k.name == "superuser" && found != value: // the name of a role may contain $
		return nil
	default:
		return fmt.Errorf("variables such as %s are not replaced; write the value itself, or let a shell set %s%s", found, envPrefix, strings.ToUpper(k.name))
	}
}
