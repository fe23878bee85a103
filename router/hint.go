package router

import "strings"

// leadingHint returns the hint in the comments before the first token. If there are both hints,
// HintPrimary counts.
func leadingHint(sql string) Hint {
	hint := HintNone
	s := scanner{src: sql}
	for {
		comment, ok := s.leadingComment()
		if !ok {
			return hint
		}
		switch strings.TrimSpace(comment) {
		case "helios:primary":
			return HintPrimary
		case "helios:replica":
			hint = HintReplica
		}
	}
}

// leadingComment returns the text of the next comment, if only white space comes before it.
func (s *scanner) leadingComment() (string, bool) {
	for s.pos < len(s.src) && classes[s.src[s.pos]] == classSpace {
		s.pos++
	}
	start := s.pos + 2
	if !s.skipComment() || s.unterminated {
		return "", false
	}
	return strings.TrimSuffix(s.src[start:s.pos], "*/"), true
}
