package manual

import "testing"

func TestRevisionOf(t *testing.T) {
	t.Parallel()
	for version, want := range map[string]string{
		"v0.0.0-20270105121841-efc43ccae730":        "efc43ccae730",
		"v1.2.4-0.20270105121841-efc43ccae730":      "efc43ccae730",
		"v1.2.3-rc.1.0.20270105121841-efc43ccae730": "efc43ccae730",
		"v0.0.0-20270105121841-efc43ccae730+dirty":  "main",
		"v1.2.3":             "v1.2.3",
		"v1.2.3-rc.1":        "v1.2.3-rc.1",
		"v1.2.3+dirty":       "main",
		"efc43cca":           "efc43cca", // git describe
		"v1.2.3-4-gefc43cca": "efc43cca",
		"devel":              "main",
	} {
		if got := revisionOf(version); got != want {
			t.Errorf("%s: got %s, want %s", version, got, want)
		}
	}
}
