package server

import (
	"os"
	"syscall"
	"time"
)

func drop(dir string) {
	os.RemoveAll(dir)
	defer os.Remove(dir)
	move := os.Rename
	move(dir, dir+".old")
	os.Truncate(dir, 0)
	syscall.Unlink(dir)
	time.Now().Truncate(time.Second)
}
