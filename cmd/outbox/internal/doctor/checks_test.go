package doctor

import "testing"

func TestFormatBytes(t *testing.T) {
	t.Parallel()
	for n, want := range map[int64]string{
		0:            "0 bytes",
		1023:         "1023 bytes",
		1024:         "1 KiB",
		1536:         "1.5 KiB",
		12_600:       "12.3 KiB",
		1000<<20 - 1: "1000 MiB",
		1010 << 20:   "1010 MiB",
		20_000 << 40: "20000 TiB",
	} {
		if got := formatBytes(n); got != want {
			t.Errorf("%d is %q, want %q", n, got, want)
		}
	}
}
