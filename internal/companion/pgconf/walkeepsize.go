package pgconf

import (
	"fmt"
	"path/filepath"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/space"
)

// keepSetting is the setting whose value in Configure is only a default for a detached server.
const keepSetting = "wal_keep_size"

const (
	// keepShare is the part of the WAL's volume that the default may take: an eighth. The server needs the
	// rest for the WAL since the last checkpoint, for WAL that is not archived yet, and often for its data.
	keepShare = 8
	// keepStep is the usual size of a WAL segment, in MB.
	keepStep = 16
)

// fitKeepSize removes wal_keep_size from our settings if the server's own configuration has a value.
// Otherwise it lowers our value to what the volume of pg_wal can hold.
func (f *Files) fitKeepSize(settings, elsewhere map[string]string) {
	if _, own := elsewhere[keepSetting]; own {
		delete(settings, keepSetting)
	}
	ours, ok := settings[keepSetting]
	if volume, err := space.Of(filepath.Join(f.data.Path(), datadir.WALLink)); ok && err == nil {
		settings[keepSetting] = keepSizeFor(ours, float64(volume.Total))
	}
}

// keepSizeFor returns the value wanted, or a lower one for a small volume. size is in bytes; 0 if the file
// system does not report it.
func keepSizeFor(wanted string, size float64) string {
	most := max(int(size/(1<<20)/keepShare/keepStep), 1) * keepStep
	if size == 0 || SettingSize(wanted) <= float64(most) {
		return wanted
	}
	return fmt.Sprintf("%dMB", most)
}
