package server

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/durable"
	"github.com/heliosdb/helios/internal/textfile"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/wal/relay"
)

// A passFile contains the password of the superuser of a cluster, in the format of libpq
// (https://www.postgresql.org/docs/current/libpq-pgpass.html). Without certificates, nodes
// replicate with this password. Clusters that were created by the first release have no password:
// every user of the machine may log in.
type passFile struct {
	path string
	role string
}

// newPassFile returns the file in a companion's directory for its own files.
func newPassFile(state, role string) passFile { return passFile{filepath.Join(state, "pgpass"), role} }

func randomPassword() string {
	secret := make([]byte, 24)
	rand.Read(secret)
	return hex.EncodeToString(secret)
}

// madeWithPassword reports whether a companion has created the cluster that a data directory belongs
// to, and has given the superuser a password. Such a cluster has the lines of [identRules].
func madeWithPassword(dataDir string) bool {
	ident, err := os.ReadFile(filepath.Join(dataDir, "pg_ident.conf"))
	return dataDir != "" && err == nil && strings.Contains(string(ident), "\n"+identMap+" root ")
}

// hasHomePassFile reports whether libpq's default password file exists.
func hasHomePassFile() bool {
	homes := []string{os.Getenv("HOME")}
	if own, err := user.LookupId(strconv.Itoa(os.Getuid())); err == nil {
		homes = append(homes, own.HomeDir)
	}
	return slices.ContainsFunc(homes, func(home string) bool {
		_, err := os.Stat(filepath.Join(home, ".pgpass"))
		return home != "" && err == nil
	})
}

func (f passFile) write(password string) error {
	role := strings.NewReplacer(`\`, `\\`, ":", `\:`).Replace(f.role)
	return errors.Join(os.MkdirAll(filepath.Dir(f.path), 0o700), durable.Replace(f.path, []byte("*:*:*:"+role+":"+password+"\n"), 0o600))
}

// read returns the password, or "" if there is no file.
func (f passFile) read() (string, error) { return readPassword(f.path) }

func readPassword(path string) (string, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if obstacle := textfile.Obstacle(text); obstacle != "" {
		return "", fmt.Errorf("%s %s, and PostgreSQL reads it too; save it as UTF-8 without a byte order mark", path, obstacle)
	}
	line, _, _ := strings.Cut(string(text), "\n")
	line = strings.TrimRight(line, "\r") // as libpq does
	return line[strings.LastIndexByte(line, ':')+1:], err
}

// users returns the users of a relay that requires the password.
func (f passFile) users(password string) (map[string]relay.Verifier, error) {
	if password == "" {
		return nil, nil
	}
	v, err := relay.NewVerifier(password)
	return map[string]relay.Verifier{f.role: v}, err
}

// accessRules returns the content of pg_hba.conf for a new cluster. Nodes log in by certificate
// with the given role, which is "" if the cluster has no certificates.
func accessRules(role string) []string {
	rules := []string{
		"local all all peer map=" + identMap,
		"local replication all peer map=" + identMap,
	}
	if role != "" {
		rules = append(rules, "hostssl replication "+role+" all cert", "hostssl postgres "+role+" all cert", "hostssl all all all scram-sha-256")
	}
	for _, address := range []string{"127.0.0.1/32", "::1/128"} {
		rules = append(rules, "host all all "+address+" scram-sha-256", "host replication all "+address+" scram-sha-256")
	}
	return rules
}

// identMap is the name of the map in pg_ident.conf.
const identMap = "helios"

// identRules returns the lines of pg_ident.conf for a new cluster: the companion's own user
// and root may log in as the superuser, and every other user as the role of the same name.
func identRules(superuser string) ([]string, error) {
	own, err := user.LookupId(strconv.Itoa(os.Getuid()))
	if err != nil {
		return nil, err
	}
	return []string{
		fmt.Sprintf("%s %q %q", identMap, own.Username, superuser),
		fmt.Sprintf("%s root %q", identMap, superuser),
		identMap + ` /^(.*)$ \1`,
	}, nil
}

// A passwordPlace is the answer to a joining companion that asks for the cluster's password.
// Without certificates, companions usually run on one machine, and only companions of the same user
// can read the file.
type passwordPlace struct {
	File     string `json:"file"`     // path of the password file; "" if unused
	Password string `json:"password"` // only if Config.Insecure is set
}

// handlePassword returns the cluster's password, or the path of its file, to a joining companion.
func (s *Server) handlePassword(context.Context, empty) (passwordPlace, error) {
	password, err := s.cfg.passwords.read()
	switch {
	case s.cfg.TLS != nil || password == "":
		return passwordPlace{}, err
	case s.cfg.Insecure:
		return passwordPlace{Password: password}, err
	}
	return passwordPlace{File: s.cfg.passwords.path}, err
}

// learnPassword fetches the cluster's password from the companion of a member, and requires
// it from subscribers of this companion's relay.
func (s *Server) learnPassword(ctx context.Context, m failover.Member) error {
	if s.cfg.TLS != nil || s.cfg.passwords.path == "" {
		return nil
	}
	var place passwordPlace
	err := s.peers.callMember(ctx, m, pathPassword, empty{}, &place)
	if errors.Is(err, &api.Error{Code: codeOlder}) {
		return nil // a companion of the first release, whose cluster has no password
	}
	if err == nil && place.File != "" {
		place.Password, err = readPassword(place.File)
		if err != nil {
			err = fmt.Errorf("%w; run all companions as the same user, or use certificates", err)
		}
	}
	if err != nil || place.Password == "" {
		return err
	}
	return errors.Join(s.cfg.passwords.write(place.Password), s.requirePassword())
}

// requirePassword makes the relay require the password in the node's file from its subscribers.
func (s *Server) requirePassword() error {
	if s.cfg.TLS != nil || s.cfg.passwords.path == "" {
		return nil
	}
	password, err := s.cfg.passwords.read()
	if err != nil {
		return err
	}
	users, err := s.cfg.passwords.users(password)
	if err != nil {
		return err
	}
	return s.node.Relay().SetUsers(users)
}

// hasPassword reports whether the node has a password file, or needs none.
func (s *Server) hasPassword() bool {
	password, _ := s.cfg.passwords.read() // the start has failed if the file cannot be read
	return password != "" || s.cfg.TLS != nil || s.cfg.passwords.path == ""
}

// lacksPassword reports whether the node's cluster is known to have a password that the node lacks.
func (s *Server) lacksPassword() bool { return !s.hasPassword() && madeWithPassword(s.cfg.dataDir) }

// admit lets a member follow the leader. Before that, a node without the cluster's password asks
// the other members for it, because connections for WAL keep the password that they began with. If
// none of them has it, admit keeps asking while the node is known to need one.
func (s *Server) admit(ctx context.Context) {
	if s.isAdmitted() {
		return
	}
	s.fetchPassword(ctx)
	close(s.admitted)
	s.work.Go(func() {
		for s.lacksPassword() && wait.For(ctx, time.Second) == nil {
			s.fetchPassword(ctx)
		}
	})
}

func (s *Server) isAdmitted() bool {
	select {
	case <-s.admitted:
		return true
	default:
		return false
	}
}

// fetchPassword asks one member after the other until the node has a password, the primary first.
func (s *Server) fetchPassword(ctx context.Context) {
	state := s.log.State()
	primary, _ := state.Member(state.Primary)
	for _, m := range append([]failover.Member{primary}, state.Members...) {
		if s.hasPassword() || m.Postgres == "" || m.Name == s.cfg.Self.Name {
			continue
		}
		asking, cancel := context.WithTimeoutCause(ctx, callBudget, errNoAnswer)
		if err := s.learnPassword(asking, m); err != nil {
			s.logger.DebugContext(ctx, "a member did not tell the password", "member", m.Name, "error", err)
		}
		cancel()
	}
}
