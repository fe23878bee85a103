package space

import (
	"errors"
	"fmt"

	"github.com/heliosdb/helios/topology"
)

// A Disk is the file system of a directory.
type Disk struct {
	Free, Total           uint64 // in bytes; Free is what users other than root may take
	FreeInodes, AllInodes uint64 // AllInodes is 0 if the file system has no limit
	ReadOnly              bool
}

// Full reports whether writes fail, or are about to.
func (d Disk) Full() bool {
	noBytes := d.Total > 0 && d.Free < 1<<20
	noInodes := d.AllInodes > 0 && d.FreeInodes == 0
	return d.ReadOnly || noBytes || noInodes
}

// NearlyFull is part of the text of a problem if writes to the disk still succeed. The code of that problem
// is the same as for a full disk.
const NearlyFull = "is nearly full"

// shortage returns what the disk lacks; "" if it has room. A disk needs a twentieth of its size, and
// a small one a fifth, up to 1 GB. The text has few digits, because each change of it is sent to all drivers.
func (d Disk) shortage() string {
	switch {
	case d.ReadOnly:
		return "is mounted read-only"
	case d.AllInodes > 0 && d.FreeInodes <= d.AllInodes/100:
		return "is full or nearly full: at most 1% of its inodes are free"
	case d.Full():
		return "is full"
	case d.Free < max(d.Total/20, min(d.Total/5, 1<<30)):
		return fmt.Sprintf("%s: %d%% of %d MB are free", NearlyFull, d.Free*100/d.Total, d.Total>>20)
	}
	return ""
}

// Check returns the problem of a directory, if it has one. The parameter what names the directory for
// operators. The result unusable is true if the directory is missing or its disk is full.
func Check(what, dir string) (problems []topology.Problem, unusable bool) {
	d, err := Of(dir)
	switch {
	case errors.Is(err, errors.ErrUnsupported):
		return nil, false
	case err != nil:
		return []topology.Problem{{
			Code: "disk_missing", What: fmt.Sprintf("%s (%s) cannot be used: %v", what, dir, err),
			Fix: "mount its volume, or restore the directory and its permissions",
		}}, true
	case d.shortage() == "":
		return nil, false
	}
	return []topology.Problem{{
		Code: "disk_space", What: fmt.Sprintf("the disk of %s (%s) %s", what, dir, d.shortage()),
		Fix: "enlarge or repair the volume, or remove old logs; helios doctor --dsn DSN shows slots and archives that retain WAL; never delete files in pg_wal",
	}}, d.Full()
}
