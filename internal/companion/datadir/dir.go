package datadir

import (
	"fmt"

	"github.com/heliosdb/helios/internal/companion/pgctl/account"
)

// A Dir is the data directory of one server, with the directories to which its links lead.
type Dir struct {
	name, path, state string
	user              account.User
}

// New returns the Dir of the named server at path. The state directory is outside path, and receives
// the records of work in progress. user owns all new files. New does not access the disk.
func New(name, path, state string, user account.User) *Dir {
	return &Dir{name: name, path: path, state: state, user: user}
}

// Name returns the name of the server.
func (d *Dir) Name() string { return d.name }

// Path returns the path of the data directory, which may be a link.
func (d *Dir) Path() string { return d.path }

// State returns the path of the state directory, which may not exist.
func (d *Dir) State() string { return d.state }

// Major returns the major version of the data; 0 if there is none.
func (d *Dir) Major() int { return Major(d.path) }

// failed adds the name of the server to err. It returns nil for nil.
func (d *Dir) failed(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("pgctl: %s: %w", d.name, err)
}
