package replication

// An Error is an error message that a session sends to the client, with PostgreSQL's
// fields.
type Error struct {
	Code    string // SQLSTATE
	Message string
	Detail  string // "" for none
	Hint    string // "" for none
}

// Error implements error.
func (e *Error) Error() string { return e.Message + " (SQLSTATE " + e.Code + ")" }

// SQLSTATEs of the errors that this package reports.
const (
	codeSyntax          = "42601"
	codeProtocol        = "08P01"
	codeNotSupported    = "0A000"
	codeNoAuthorization = "28000"
	codeWrongPassword   = "28P01"

	codeCannotConnectNow = "57P03"
)
