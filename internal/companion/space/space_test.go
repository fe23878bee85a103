package space

import (
	"strings"
	"testing"
)

func TestADiskIsJudgedByItsSize(t *testing.T) {
	const mb, gb = 1 << 20, 1 << 30
	for name, tt := range map[string]struct {
		disk Disk
		want string
		full bool
	}{
		"small and half empty": {Disk{Free: 100 * mb, Total: 200 * mb}, "", false},
		"small, a tenth free":  {Disk{Free: 20 * mb, Total: 200 * mb}, "10% of 200 MB", false},
		"large, a tenth free":  {Disk{Free: 10 * gb, Total: 100 * gb}, "", false},
		"large, 4% free":       {Disk{Free: 4 * gb, Total: 100 * gb}, "nearly full", false},
		"no bytes":             {Disk{Free: 8192, Total: gb}, "is full", true},
		"no inodes":            {Disk{Free: gb, Total: gb, AllInodes: 1000}, "inodes", true},
		"read-only":            {Disk{Free: gb, Total: gb, ReadOnly: true}, "read-only", true},
		"no known size":        {Disk{}, "", false},
	} {
		got := tt.disk.shortage()
		if !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") || tt.disk.Full() != tt.full {
			t.Errorf("%s: shortage = %q, Full = %v, want %q, %v", name, got, tt.disk.Full(), tt.want, tt.full)
		}
	}
}
