package datadir

import "os"

func drop(dir string) {
	os.Remove(dir)
	os.RemoveAll(dir)
}
