package agent

import (
	"cmp"
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// ownSettings returns the settings of a new server that differ between nodes.
func (c Config) ownSettings() map[string]string { return c.ownSettingsIn(c.socketDir()) }

// ownSettingsIn is like ownSettings, and does not create the directory for sockets.
func (c Config) ownSettingsIn(sockets string) map[string]string {
	set := map[string]string{"listen_addresses": c.Host, "unix_socket_directories": sockets}
	if dir := c.Certificates; dir != "" {
		set["ssl"] = "on"
		set["ssl_ca_file"] = filepath.Join(dir, "ca.crt")
		set["ssl_cert_file"] = filepath.Join(dir, "node.crt")
		set["ssl_key_file"] = filepath.Join(dir, "node.key")
	}
	return set
}

// socketDir creates a directory for the sockets of a new server. The user may not be allowed to
// write to the system's directory. The data directory is not suitable: pg_rewind would copy the
// socket's lock files as data.
func (c Config) socketDir() string {
	dir := c.socketPath()
	if dir == "/tmp" || dir == c.SocketDir {
		return dir
	}
	if err := pgctl.MakeDir(dir); err != nil && !errors.Is(err, fs.ErrExist) {
		c.Log.Warn("could not create a directory for sockets: using /tmp", "error", err)
		return "/tmp"
	}
	return dir
}

// longestSocketDir leaves room for the socket's name in sun_path, which holds 104 bytes on macOS.
const longestSocketDir = 80

// socketPath returns the directory that socketDir tries to create.
func (c Config) socketPath() string {
	dir := filepath.Clean(c.DataDir) + ".run"
	if len(dir) > longestSocketDir {
		dir = "/tmp"
	}
	return cmp.Or(c.SocketDir, dir)
}
