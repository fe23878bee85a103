package doctor

import (
	"encoding/json"
	"strings"
)

// A List is a sequence of texts without line breaks, and an array in JSON. It is no slice, so that a
// [Finding] can be compared.
type List string

func listOf(texts []string) List { return List(strings.Join(texts, "\n")) }

// All returns the texts.
func (l List) All() []string {
	return strings.FieldsFunc(string(l), func(r rune) bool { return r == '\n' })
}

// MarshalJSON implements json.Marshaler.
func (l List) MarshalJSON() ([]byte, error) { return json.Marshal(l.All()) }

// UnmarshalJSON implements json.Unmarshaler.
func (l *List) UnmarshalJSON(data []byte) error {
	var texts []string
	err := json.Unmarshal(data, &texts)
	*l = listOf(texts)
	return err
}
