package documented

import "testing"

func TestShows(t *testing.T) {
	t.Parallel()
	const output = "2026/12/27 10:00:01 started pid=7\nID   STATE\n12   retrying in 1m3s\ndone\n"
	for sample, want := range map[string]bool{
		"2027/01/02 09:15:00 started pid=…\n…\ndone\n": true,
		"ID STATE\n\n12 retrying in 59s\n":             true,
		"done\nID STATE\n":                             false,
		"2 retrying in 59s\n":                          false,
		"12 retrying\n":                                false,
		"done\ndone\n":                                 false,
	} {
		if got := Shows(sample, output); got != want {
			t.Errorf("Shows(%q) = %t, want %t", sample, got, want)
		}
	}
}
