package pgconf

import "testing"

func TestTheDefaultOfWALKeepSizeFitsTheVolume(t *testing.T) {
	for megabytes, want := range map[float64]string{0: "1GB", 64: "16MB", 200: "16MB", 1024: "128MB", 5000: "624MB", 8192: "1GB", 1 << 20: "1GB"} {
		if got := keepSizeFor("1GB", megabytes*(1<<20)); got != want {
			t.Errorf("keepSizeFor(1GB, %v MB) = %s, want %s", megabytes, got, want)
		}
	}
}
