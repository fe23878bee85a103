package replication

import (
	"strconv"
	"strings"

	"github.com/heliosdb/helios/wal"
)

// A Command is a replication command of a client. Its type is one of the types below.
type Command interface{ command() }

// IdentifySystem requests the system identifier, the timeline and the end of the flushed
// WAL.
type IdentifySystem struct{}

// Show requests the value of a setting.
type Show struct{ Name string }

// TimelineHistory requests the history file of a timeline.
type TimelineHistory struct{ Timeline wal.Timeline }

// CreateSlot requests a new slot. Options of logical slots are not stored.
type CreateSlot struct {
	Name      string
	Temporary bool // drop the slot when the connection ends
	Reserve   bool // true: retain WAL from now on; false: from the first use on
	Logical   bool
}

// ReadSlot requests the state of a slot.
type ReadSlot struct{ Name string }

// DropSlot requests to drop a slot.
type DropSlot struct {
	Name string
	Wait bool // wait until the slot is not in use
}

// StartReplication requests a stream of WAL.
type StartReplication struct {
	Slot     string // "" for none
	At       wal.LSN
	Timeline wal.Timeline // 0 for the current one
	// Options are the options of a logical stream. PostgreSQL has no options for a physical
	// stream, but the relays of helios use some between each other.
	Options map[string]string
	Logical bool
}

// BaseBackup requests a base backup.
type BaseBackup struct{}

// UploadManifest announces the manifest of an earlier backup, for an incremental backup.
type UploadManifest struct{}

// AlterSlot requests to change a slot, which is possible only for logical ones.
type AlterSlot struct{ Name string }

// Unknown is not a replication command. PostgreSQL would execute it as SQL.
type Unknown struct{ Text string }

func (IdentifySystem) command()   {}
func (Show) command()             {}
func (TimelineHistory) command()  {}
func (CreateSlot) command()       {}
func (ReadSlot) command()         {}
func (DropSlot) command()         {}
func (StartReplication) command() {}
func (BaseBackup) command()       {}
func (UploadManifest) command()   {}
func (AlterSlot) command()        {}
func (Unknown) command()          {}

// ParseCommand parses a command like PostgreSQL's repl_gram.y: keywords are in upper case,
// names are converted to lower case unless quoted, and there are no comments. An error is
// an [Error] with the SQLSTATE for syntax errors.
func ParseCommand(text string) (Command, error) {
	p := parser{scanner: scanner{text: text}}
	p.advance()
	word := p.token
	if word.kind == tokenUnterminated {
		return nil, syntaxError("unterminated quoted string")
	}
	rule, ok := rules()[word.text]
	if word.kind != tokenKeyword || !ok {
		return Unknown{Text: text}, nil
	}
	p.advance()
	c := rule(&p)
	p.take(tokenPunctuation, ";")
	if p.err == nil && p.token.kind != tokenEnd {
		p.fail()
	}
	if p.err != nil {
		return nil, p.err
	}
	return c, nil
}

// rules maps the first word of each command to the function that parses the rest.
func rules() map[string]func(*parser) Command {
	return map[string]func(*parser) Command{
		"IDENTIFY_SYSTEM":         func(*parser) Command { return IdentifySystem{} },
		"SHOW":                    (*parser).show,
		"TIMELINE_HISTORY":        func(p *parser) Command { return TimelineHistory{Timeline: p.timeline()} },
		"CREATE_REPLICATION_SLOT": (*parser).createSlot,
		"READ_REPLICATION_SLOT":   func(p *parser) Command { return ReadSlot{Name: p.identifier()} },
		"DROP_REPLICATION_SLOT": func(p *parser) Command {
			return DropSlot{Name: p.identifier(), Wait: p.take(tokenKeyword, "WAIT")}
		},
		"START_REPLICATION": (*parser).startReplication,
		"BASE_BACKUP": func(p *parser) Command {
			p.rest()
			return BaseBackup{}
		},
		"UPLOAD_MANIFEST": func(*parser) Command { return UploadManifest{} },
		"ALTER_REPLICATION_SLOT": func(p *parser) Command {
			c := AlterSlot{Name: p.identifier()}
			p.rest()
			return c
		},
	}
}

// A parser has one token of lookahead. After an error it does not advance, so the functions
// for commands need not check for errors.
type parser struct {
	scanner scanner
	token   token
	err     *Error
}

func syntaxError(message string) *Error { return &Error{Code: codeSyntax, Message: message} }

// fail reports an unexpected token.
func (p *parser) fail() {
	message := "syntax error"
	if p.token.kind == tokenUnterminated {
		message = "unterminated quoted string"
	}
	p.failWith(message)
}

func (p *parser) failWith(message string) {
	if p.err == nil {
		p.err = syntaxError(message)
	}
}

func (p *parser) advance() { p.token = p.scanner.next() }

// take consumes the token if it has this kind and text, and reports whether it did.
func (p *parser) take(kind tokenKind, text string) bool {
	if p.err != nil || p.token.kind != kind || p.token.text != text {
		return false
	}
	p.advance()
	return true
}

// want consumes a token that must have this kind, and returns its text.
func (p *parser) want(kind tokenKind) string {
	if p.err != nil || p.token.kind != kind {
		p.fail()
		return ""
	}
	text := p.token.text
	p.advance()
	return text
}

func (p *parser) identifier() string { return p.want(tokenIdentifier) }

// rest skips all tokens up to the semicolon.
func (p *parser) rest() {
	for p.err == nil && p.token.kind != tokenEnd && p.token.text != ";" {
		if p.token.kind == tokenUnterminated {
			p.fail()
			return
		}
		p.advance()
	}
}

func (p *parser) timeline() wal.Timeline {
	text := p.want(tokenNumber)
	if p.err != nil {
		return 0
	}
	t, err := strconv.ParseUint(text, 10, 32)
	if err != nil || t == 0 {
		p.failWith("invalid timeline " + text)
	}
	return wal.Timeline(t)
}

func (p *parser) show() Command {
	parts := []string{p.identifier()}
	for p.take(tokenPunctuation, ".") {
		parts = append(parts, p.identifier())
	}
	return Show{Name: strings.Join(parts, ".")}
}

func (p *parser) createSlot() Command {
	c := CreateSlot{Name: p.identifier(), Temporary: p.take(tokenKeyword, "TEMPORARY")}
	if p.take(tokenKeyword, "LOGICAL") {
		c.Logical = true
		p.identifier()
		p.rest()
		return c
	}
	if !p.take(tokenKeyword, "PHYSICAL") {
		p.fail()
	}
	// This keyword is the old form. Clients of PostgreSQL 15 and newer send a list in
	// parentheses.
	if p.take(tokenKeyword, "RESERVE_WAL") {
		c.Reserve = true
		return c
	}
	for name, value := range p.options() {
		if name != "reserve_wal" {
			p.failWith("unrecognized option: " + name)
			continue
		}
		c.Reserve = p.boolean(name, value)
	}
	return c
}

func (p *parser) startReplication() Command {
	var c StartReplication
	if p.take(tokenKeyword, "SLOT") {
		c.Slot = p.identifier()
	}
	c.Logical = p.take(tokenKeyword, "LOGICAL")
	if !c.Logical {
		p.take(tokenKeyword, "PHYSICAL")
	}
	at, err := wal.ParseLSN(p.want(tokenPosition))
	if err != nil {
		p.failWith("invalid streaming start location")
	}
	c.At = at
	if !c.Logical && p.take(tokenKeyword, "TIMELINE") {
		c.Timeline = p.timeline()
	}
	c.Options = p.options()
	return c
}

// options parses an optional list in parentheses. An option without a value has the value
// "".
func (p *parser) options() map[string]string {
	if !p.take(tokenPunctuation, "(") {
		return nil
	}
	options := map[string]string{}
	for p.err == nil {
		name, value := p.option()
		if _, ok := options[name]; ok {
			p.failWith("conflicting or redundant options")
		}
		options[name] = value
		if !p.take(tokenPunctuation, ",") {
			break
		}
	}
	if !p.take(tokenPunctuation, ")") {
		p.fail()
	}
	return options
}

// option parses one option: a word, which may be a keyword, and an optional value.
func (p *parser) option() (name, value string) {
	if p.token.kind == tokenKeyword {
		p.token.kind, p.token.text = tokenIdentifier, strings.ToLower(p.token.text)
	}
	name = p.identifier()
	switch p.token.kind {
	case tokenString, tokenNumber, tokenIdentifier:
		value = p.want(p.token.kind)
	case tokenEnd, tokenUnterminated, tokenKeyword, tokenPosition, tokenPunctuation:
	}
	return name, value
}

// boolean parses an option's value like defGetBoolean in define.c.
func (p *parser) boolean(name, value string) bool {
	switch strings.ToLower(value) {
	case "", "true", "on", "1":
		return true
	case "false", "off", "0":
		return false
	}
	p.failWith(name + " requires a Boolean value")
	return false
}
