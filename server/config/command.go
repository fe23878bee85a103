package config

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// cloneCommand is a program with its arguments. Spaces separate them, except between double quotes, where
// "" is a quote. No other character has a meaning.
type cloneCommand []string

func (c *cloneCommand) String() string {
	words := make([]string, len(*c))
	for n, word := range *c {
		words[n] = word
		if word == "" || strings.ContainsAny(word, "\" \t\n\r\f") {
			words[n] = `"` + strings.ReplaceAll(word, `"`, `""`) + `"`
		}
	}
	return strings.Join(words, " ")
}

var (
	commandWord = regexp.MustCompile(`(?:"[^"]*"|[^"\s])+`)
	quotedPart  = regexp.MustCompile(`(?:"[^"]*")+`)
	placeholder = regexp.MustCompile(`(?s)%.?`)
	shellWord   = regexp.MustCompile(`^(\||\|\||&&|;|[12]?>.*|<)$`)
)

// Set implements [flag.Value].
func (c *cloneCommand) Set(s string) error {
	if strings.Count(s, `"`)%2 != 0 {
		return errors.New("a double quote is not closed")
	}
	var words []string
	for _, word := range commandWord.FindAllString(s, -1) {
		words = append(words, quotedPart.ReplaceAllStringFunc(word, func(part string) string {
			return strings.ReplaceAll(part[1:len(part)-1], `""`, `"`)
		}))
	}
	if err := checkCloneCommand(words); err != nil {
		return err
	}
	*c = words
	return nil
}

// checkCloneCommand checks the words of clone_command. No error contains one, because it may be a secret.
func checkCloneCommand(words []string) error {
	hasDir := false
	for _, word := range words {
		if shellWord.MatchString(word) {
			return errors.New("it is not run by a shell; put pipes and redirections into a script")
		}
		for _, found := range placeholder.FindAllString(word, -1) {
			if hasDir = hasDir || found == "%p"; found != "%p" && found != "%s" && found != "%%" {
				return fmt.Errorf("%q has no meaning; write %%p for the directory, %%s for a replica, and %%%% for a percent sign", found)
			}
		}
	}
	switch {
	case len(words) == 0:
		return nil
	case words[0] == "" || (strings.Contains(words[0], "/") && !strings.HasPrefix(words[0], "/")):
		return errors.New("begin with the name of a program, or with its absolute path")
	case !hasDir:
		return errors.New("it lacks %p, the directory that the program must fill")
	}
	return nil
}
