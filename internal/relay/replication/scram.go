package replication

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// A Verifier is what a server stores instead of a password for SCRAM-SHA-256. With it, the server
// can check the password and prove its own identity to the client. It does not contain the
// password and cannot be used for a login. Its text form is that of rolpassword in
// pg_authid.
type Verifier struct {
	Iterations int
	Salt       []byte
	StoredKey  [sha256.Size]byte
	ServerKey  [sha256.Size]byte
}

const (
	verifierPrefix = "SCRAM-SHA-256$"
	// defaultIterations and saltSize have PostgreSQL's values.
	defaultIterations = 4096
	saltSize          = 16
)

// ParseVerifier parses PostgreSQL's text form of a verifier:
// SCRAM-SHA-256$iterations:salt$StoredKey:ServerKey.
func ParseVerifier(text string) (Verifier, error) {
	malformed := errors.New("replication: not a SCRAM-SHA-256 verifier") // do not include the text: it is secret
	rest, ok := strings.CutPrefix(text, verifierPrefix)
	cost, keys, ok2 := strings.Cut(rest, "$")
	iterations, salt, ok3 := strings.Cut(cost, ":")
	stored, server, ok4 := strings.Cut(keys, ":")
	if !ok || !ok2 || !ok3 || !ok4 {
		return Verifier{}, malformed
	}
	v := Verifier{}
	n, err := strconv.ParseUint(iterations, 10, 31)
	if err != nil || n == 0 {
		return Verifier{}, malformed
	}
	v.Iterations = int(n)
	v.Salt, err = base64.StdEncoding.DecodeString(salt)
	if err != nil || len(v.Salt) == 0 || !parseKey(&v.StoredKey, stored) || !parseKey(&v.ServerKey, server) {
		return Verifier{}, malformed
	}
	return v, nil
}

func parseKey(key *[sha256.Size]byte, text string) bool {
	b, err := base64.StdEncoding.DecodeString(text)
	return err == nil && len(b) == copy(key[:], b) && len(b) == sha256.Size
}

// NewVerifier returns a verifier for a password, with a random salt.
func NewVerifier(password string) (Verifier, error) {
	if password == "" {
		return Verifier{}, errors.New("replication: empty password")
	}
	salt := make([]byte, saltSize)
	rand.Read(salt)
	return newVerifier(password, salt, defaultIterations)
}

func newVerifier(password string, salt []byte, iterations int) (Verifier, error) {
	salted, err := pbkdf2.Key(sha256.New, prepared(password), salt, iterations, sha256.Size)
	if err != nil {
		return Verifier{}, fmt.Errorf("replication: %w", err)
	}
	client := mac(salted, []byte("Client Key"))
	return Verifier{
		Iterations: iterations, Salt: salt,
		StoredKey: sha256.Sum256(client[:]), ServerKey: mac(salted, []byte("Server Key")),
	}, nil
}

// String returns PostgreSQL's text form of the verifier. Keep it secret: it allows attacks
// on the password.
func (v Verifier) String() string {
	encode := base64.StdEncoding.EncodeToString
	return fmt.Sprintf("%s%d:%s$%s:%s", verifierPrefix, v.Iterations, encode(v.Salt), encode(v.StoredKey[:]), encode(v.ServerKey[:]))
}

func mac(key, message []byte) (sum [sha256.Size]byte) {
	h := hmac.New(sha256.New, key)
	h.Write(message)
	h.Sum(sum[:0])
	return sum
}

// Names of SASL mechanisms.
const (
	scramPlain = "SCRAM-SHA-256"
	scramPlus  = "SCRAM-SHA-256-PLUS"
	// endPoint is the only type of channel binding that PostgreSQL supports.
	endPoint = "tls-server-end-point"
)

// A scram is the server's side of a SCRAM exchange.
type scram struct {
	verifier Verifier
	doomed   bool   // the user does not exist; the exchange must fail at its end
	binding  []byte // hash of the server's certificate; nil without TLS
	plus     bool   // the client has chosen the mechanism with channel binding

	header      string // GS2 header of the client, with its channel binding flag
	clientFirst string // client's first message without the header
	serverFirst string
	nonce       string
}

// errMalformed is the reply to a message that is not valid in SCRAM.
var errMalformed = &Error{Code: codeProtocol, Message: "malformed SCRAM message"}

// mockVerifier returns a verifier for a user that does not exist. It is always the same for
// a name, so that repeated attempts do not reveal that the user is unknown.
func mockVerifier(secret []byte, user string) Verifier {
	salt := mac(secret, []byte(user))
	return Verifier{Iterations: defaultIterations, Salt: salt[:saltSize]}
}

// mechanisms returns the mechanisms that the client may choose from.
func (s *scram) mechanisms() []string {
	if s.binding == nil {
		return []string{scramPlain}
	}
	return []string{scramPlus, scramPlain}
}

// first handles the client's choice of a mechanism and its first message, and returns the
// server's first message.
func (s *scram) first(mechanism, message string) (string, error) {
	switch {
	case mechanism == scramPlus && s.binding != nil:
		s.plus = true
	case mechanism != scramPlain:
		return "", &Error{Code: codeProtocol, Message: "client selected an invalid SASL authentication mechanism"}
	}
	flag, rest, ok := strings.Cut(message, ",")
	authzid, bare, ok2 := strings.Cut(rest, ",")
	if !ok || !ok2 {
		return "", errMalformed
	}
	if authzid != "" {
		return "", &Error{Code: codeNotSupported, Message: "client uses authorization identity, but it is not supported"}
	}
	if err := s.checkFlag(flag); err != nil {
		return "", err
	}
	s.header, s.clientFirst = message[:len(message)-len(bare)], bare
	theirs, err := clientNonce(bare)
	if err != nil {
		return "", err
	}
	s.nonce = theirs + rand.Text()
	s.serverFirst = fmt.Sprintf("r=%s,s=%s,i=%d", s.nonce, base64.StdEncoding.EncodeToString(s.verifier.Salt), s.verifier.Iterations)
	return s.serverFirst, nil
}

// checkFlag checks the client's channel binding flag. It refuses a client that supports
// channel binding but believes that the server does not, because an attacker may have
// changed the list of mechanisms.
func (s *scram) checkFlag(flag string) error {
	switch {
	case flag == "p="+endPoint && s.plus:
		return nil
	case flag == "n" && !s.plus, flag == "y" && s.binding == nil: // without channel binding
		return nil
	case flag == "y" && !s.plus:
		return &Error{
			Code: codeNoAuthorization, Message: "SCRAM channel binding negotiation error",
			Detail: "The client supports SCRAM channel binding but thinks the server does not.  However, this server does support channel binding.",
		}
	case strings.HasPrefix(flag, "p=") && s.plus:
		return &Error{Code: codeProtocol, Message: "unsupported SCRAM channel-binding type"}
	}
	return errMalformed
}

// clientNonce returns the nonce in the client's first message. The user name in the message
// is ignored; the server uses the one in the startup message.
func clientNonce(bare string) (string, error) {
	name, rest, ok := strings.Cut(bare, ",")
	nonce, _, _ := strings.Cut(rest, ",")
	nonce, ok2 := strings.CutPrefix(nonce, "r=")
	if !ok || !ok2 || !strings.HasPrefix(name, "n=") || nonce == "" || !printable(nonce) {
		return "", errMalformed
	}
	return nonce, nil
}

// printable reports whether text has only characters that are allowed in a nonce.
func printable(text string) bool {
	for i := range len(text) {
		if text[i] < 0x21 || text[i] > 0x7E {
			return false
		}
	}
	return true
}

// errWrong reports a wrong password.
var errWrong = errors.New("replication: wrong password")

// final checks the client's last message and returns the server's, which proves that the
// server knows the verifier. The error is errWrong if the password is wrong.
func (s *scram) final(message string) (string, error) {
	end := strings.LastIndex(message, ",p=")
	if end < 0 {
		return "", errMalformed
	}
	unproved := message[:end]
	proof, err := base64.StdEncoding.DecodeString(message[end+len(",p="):])
	if err != nil || len(proof) != sha256.Size {
		return "", errMalformed
	}
	binding, rest, _ := strings.Cut(unproved, ",")
	nonce, _, _ := strings.Cut(rest, ",")
	if err := s.checkFinal(binding, nonce); err != nil {
		return "", err
	}
	signed := []byte(s.clientFirst + "," + s.serverFirst + "," + unproved)
	signature := mac(s.verifier.StoredKey[:], signed)
	key := make([]byte, sha256.Size)
	for i := range key {
		key[i] = proof[i] ^ signature[i]
	}
	stored := sha256.Sum256(key)
	// Compare the keys even if the user does not exist, so that the duration does not
	// reveal which users exist.
	if !hmac.Equal(stored[:], s.verifier.StoredKey[:]) || s.doomed {
		return "", errWrong
	}
	ours := mac(s.verifier.ServerKey[:], signed)
	return "v=" + base64.StdEncoding.EncodeToString(ours[:]), nil
}

// checkFinal checks the channel binding and the nonce in the client's last message.
func (s *scram) checkFinal(binding, nonce string) error {
	channel := []byte(s.header)
	if s.plus {
		channel = append(channel, s.binding...)
	}
	if !hmac.Equal([]byte(binding), []byte("c="+base64.StdEncoding.EncodeToString(channel))) {
		return &Error{Code: codeNoAuthorization, Message: "SCRAM channel binding check failed"}
	}
	if !hmac.Equal([]byte(nonce), []byte("r="+s.nonce)) {
		return &Error{Code: codeProtocol, Message: "invalid SCRAM response", Detail: "Nonce does not match."}
	}
	return nil
}
