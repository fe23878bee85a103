package pgctl

import (
	"context"
	"errors"
	"os"
	"os/exec"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgctl/account"
	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
)

// MakeTempDir creates a directory for temporary servers. The caller removes it. The server's user
// owns the directory and can reach it. If this process belongs to root, that user cannot reach a
// directory of testing.T.TempDir.
//
// The directory is in the first possible one of these places:
//
//   - $TMPDIR
//   - on Linux, a file system in memory, if it has enough space: it is faster for the thousand files
//     of a data directory
//   - the system's directory for temporary files
//
// If the path of $TMPDIR or of the system's directory is too long for Unix sockets, /tmp is used.
func MakeTempDir(pattern string) (string, error) {
	owner, err := account.Server()
	if err != nil {
		return "", err
	}
	root := tempRoot()
	dir, err := os.MkdirTemp(root, pattern)
	if err != nil {
		return "", err
	}
	if err := errors.Join(os.Chmod(dir, 0o755), owner.Own(dir)); err != nil {
		return "", errors.Join(err, disk.RemoveEmptyDir(dir))
	}
	return dir, nil
}

// tempRoot returns the parent of MakeTempDir's directories.
func tempRoot() string {
	root := os.TempDir()
	switch {
	case os.Getenv("TMPDIR") == "" && memoryIsPlenty():
		return memoryDir
	case len(root) > 50: // sun_path has 104 bytes on macOS
		return "/tmp"
	}
	return root
}

// MakeDir creates a directory that the server's user owns. That user must be able to
// reach the parent directory.
func MakeDir(dir string) error {
	owner, err := account.Server()
	if err != nil {
		return err
	}
	return errors.Join(os.Mkdir(dir, 0o755), owner.Own(dir))
}

// WriteFile writes or replaces a file that only the server's user can read.
func WriteFile(path, content string) error {
	owner, err := account.Server()
	if err != nil {
		return err
	}
	return owner.WriteFile(path, content)
}

// Command returns a command that runs as the user of the server in dir.
func Command(ctx context.Context, dir, program string, args ...string) (*exec.Cmd, error) {
	owner, err := account.OwnerOf(dir)
	if err != nil {
		return nil, err
	}
	return owner.Command(ctx, program, args...), nil
}

// FreeSharedMemory removes the shared memory that killed servers in dir and below have left.
func FreeSharedMemory(dir string) error { return postmaster.FreeSharedMemory(dir) }
