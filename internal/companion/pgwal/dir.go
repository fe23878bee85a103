package pgwal

import (
	"fmt"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/pgctl/account"
)

// Settings gives the values with which the server would start.
type Settings interface {
	RestoreCommand() (string, error) // the operator's own
}

// A Dir is pg_wal of one server. All its state is on disk.
type Dir struct {
	data *datadir.Dir
	user account.User
	conf Settings
}

// New returns pg_wal of the server in data, which runs as user.
func New(data *datadir.Dir, user account.User, conf Settings) *Dir {
	return &Dir{data: data, user: user, conf: conf}
}

// failed adds the name of the server to err. It returns nil for nil.
func (w *Dir) failed(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("pgctl: %s: %w", w.data.Name(), err)
}
