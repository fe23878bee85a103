package pgconf

import (
	"fmt"
	"io/fs"
	"maps"
	"sync"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/pgctl/account"
)

// Config configures [Files].
type Config struct {
	Detached bool              // the server outlives this process, and may have a configuration of its own
	Original string            // see [Files.KeepOriginal]; "": there is no such file
	Base     map[string]string // settings for the server's addresses
	Settings map[string]string // as if passed to [Files.Configure]
	Programs func() Programs   // for the present version of the data; it must not call a method of Files
}

// Programs is an installation of PostgreSQL.
type Programs interface {
	Major() int
	Program(name string) (path string)
}

// Files is the configuration of one server. Its methods are safe for concurrent use.
type Files struct {
	cfg  Config
	data *datadir.Dir
	user account.User

	mu       sync.Mutex
	settings map[string]string // guarded by mu
	args     []string          // guarded by mu; last command line of a detached server; nil until it is read
	loaded   bool              // guarded by mu; true after the settings file was read or written
	required map[string]string // guarded by mu; settings of the primary; a replica must not have lower values
	ownFile  fs.FileInfo       // guarded by mu; the settings file that this process has read or written last; nil for none
}

// New returns the configuration of the server in data, which runs as user. It reads no file.
func New(data *datadir.Dir, user account.User, cfg Config) *Files {
	f := &Files{cfg: cfg, data: data, user: user}
	f.settings = f.baseSettings()
	maps.Copy(f.settings, cfg.Settings)
	return f
}

// baseSettings returns a copy of Config.Base.
func (f *Files) baseSettings() map[string]string {
	settings := map[string]string{}
	maps.Copy(settings, f.cfg.Base)
	return settings
}

// failed adds the name of the server to err. It returns nil for nil.
func (f *Files) failed(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("pgctl: %s: %w", f.data.Name(), err)
}
