package lint

import (
	"fmt"
	"path"
	"regexp"
	"strings"
)

// wordsPage lists the removed words. Each has a row with its replacement and the released names that may contain it.
const wordsPage = "CONTRIBUTING.md"

var (
	removedWordRow = regexp.MustCompile(`(?m)^\| ~~(\w+)~~ \| (.*) \|(.*)\|$`)
	releasedName   = regexp.MustCompile("`([^`]+)`")
	wordInName     = regexp.MustCompile(`[A-Z]?[a-z]+`)
)

// RemovedWordsStayOut finds the words of that page in the driver's code and in the manual, also in the plural and as a part of a name.
func RemovedWordsStayOut(t *Tree) []Finding {
	instead, released := t.removedWords()
	var findings []Finding
	for _, f := range t.Files {
		if !f.describesDriver() {
			continue
		}
		for i, line := range strings.Split(released.Replace(string(f.Data)), "\n") {
			for _, word := range wordInName.FindAllString(line, -1) {
				word = strings.ToLower(word)
				if better := instead[word]; better != "" {
					findings = append(findings, Finding{f.Path, i + 1, fmt.Sprintf("the word %q: write %s, so that each thing has one word (%s)", word, better, wordsPage)})
				}
			}
		}
	}
	return sorted(findings)
}

// removedWords returns the replacement of each word, and a replacer that removes the released names.
func (t *Tree) removedWords() (instead map[string]string, released *strings.Replacer) {
	instead = map[string]string{}
	var pairs []string
	for _, f := range t.Files {
		if f.Path != wordsPage {
			continue
		}
		for _, row := range removedWordRow.FindAllStringSubmatch(string(f.Data), -1) {
			instead[row[1]], instead[row[1]+"s"] = row[2], row[2]
			for _, name := range releasedName.FindAllStringSubmatch(row[3], -1) {
				pairs = append(pairs, name[1], "")
			}
		}
	}
	return instead, strings.NewReplacer(pairs...)
}

// describesDriver reports whether f is a page of the manual or code of the driver, with that of helios ping.
func (f *File) describesDriver() bool {
	if path.Ext(f.Path) == ".md" {
		return f.Path != wordsPage
	}
	inDriver := f.In("internal/driver", "internal/tracker", "router", "pool", "topology", "heliosdebug", "heliosotel", "heliospgx", "heliospq", "httpsession")
	atRoot, ofPing := path.Dir(f.Path) == ".", strings.HasPrefix(f.Path, "cmd/helios/ping")
	return f.Syntax != nil && !f.Test() && (inDriver || atRoot || ofPing)
}
