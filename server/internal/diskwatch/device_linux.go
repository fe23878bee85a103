package diskwatch

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// sectorsField is the index of "write sectors" in the file stat of a block device (Documentation/block/stat.rst of Linux).
const sectorsField = 6

// sectorsWritten returns how many sectors the block device of dir has written. It returns 0 for a file system without a
// device of its own, such as NFS, ZFS or btrfs.
func sectorsWritten(dir string) uint64 {
	var info unix.Stat_t
	if unix.Stat(dir, &info) != nil {
		return 0
	}
	text, _ := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(info.Dev), unix.Minor(info.Dev))) // missing without a device
	fields := strings.Fields(string(text))
	if len(fields) <= sectorsField {
		return 0
	}
	sectors, _ := strconv.ParseUint(fields[sectorsField], 10, 64) // 0 after an error
	return sectors
}
