package replication

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// prepared returns the SASLprep form (RFC 4013) of a password, which is the same for all
// encodings of the same characters. As in PostgreSQL, a password that the profile prohibits
// is returned unchanged.
//
// There is one difference: PostgreSQL also leaves a password unchanged if it contains characters
// that are newer than Unicode 3.2. This function does not recognize them. If it changes such a
// password, the verifier must be created in PostgreSQL.
func prepared(password string) string {
	if !utf8.ValidString(password) {
		return password
	}
	if strings.IndexFunc(password, func(r rune) bool { return r >= utf8.RuneSelf }) < 0 {
		return password
	}
	text := norm.NFKC.String(strings.Map(mapped, password))
	if text == "" || strings.ContainsFunc(text, prohibited) || !oneDirection(text) {
		return password
	}
	return text
}

// mapped implements the mapping of RFC 4013, section 2.1: it removes some characters and
// replaces all spaces by the ASCII space.
func mapped(r rune) rune {
	switch {
	case isIn(r, mappedToNothing):
		return -1
	case unicode.Is(unicode.Zs, r), r == 0x200B:
		return ' '
	}
	return r
}

// prohibited reports whether RFC 4013, section 2.3, prohibits r in a password.
func prohibited(r rune) bool {
	return unicode.In(r, unicode.Cc, unicode.Co, unicode.Noncharacter_Code_Point) || isIn(r, alsoProhibited)
}

// Ranges of characters, each with its first and its last one.
var (
	mappedToNothing = [][2]rune{{0xAD, 0xAD}, {0x34F, 0x34F}, {0x1806, 0x1806}, {0x180B, 0x180D}, {0x200C, 0x200D}, {0x2060, 0x2060}, {0xFE00, 0xFE0F}, {0xFEFF, 0xFEFF}}
	alsoProhibited  = [][2]rune{
		{0x340, 0x341},
		{0x6DD, 0x6DD},
		{0x70F, 0x70F},
		{0x180E, 0x180E},
		{0x200C, 0x200F},
		{0x2028, 0x202E},
		{0x2060, 0x2063},
		{0x206A, 0x206F},
		{0x2FF0, 0x2FFB},
		{0xFEFF, 0xFEFF},
		{0xFFF9, 0xFFFD},
		{0x1D173, 0x1D17A},
		{0xE0000, 0xE007F},
	}
)

func isIn(r rune, ranges [][2]rune) bool {
	return slices.ContainsFunc(ranges, func(one [2]rune) bool { return one[0] <= r && r <= one[1] })
}

// oneDirection implements the rule of RFC 3454, section 6: text with right-to-left letters
// must begin and end with such a letter, and must not contain left-to-right letters.
func oneDirection(text string) bool {
	rightToLeft := func(r rune) bool {
		return unicode.In(r, unicode.Hebrew, unicode.Arabic, unicode.Syriac, unicode.Thaana) && !unicode.Is(unicode.Mn, r)
	}
	if !strings.ContainsFunc(text, rightToLeft) {
		return true
	}
	first, _ := utf8.DecodeRuneInString(text)
	last, _ := utf8.DecodeLastRuneInString(text)
	leftToRight := func(r rune) bool { return unicode.IsLetter(r) && !rightToLeft(r) }
	return rightToLeft(first) && rightToLeft(last) && !strings.ContainsFunc(text, leftToRight)
}
