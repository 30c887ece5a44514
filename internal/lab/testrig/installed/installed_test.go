package installed

import (
	"os"
	"testing"
)

// ending records how a test would end.
type ending struct {
	testing.TB
	how string
}

func (e *ending) Skipf(string, ...any)  { e.how = "skipped" }
func (e *ending) Fatalf(string, ...any) { e.how = "failed" }

func TestMissing(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("CI", "true") // It has no effect.
	for noSkips, want := range map[string]string{"": "skipped", "true": "failed"} {
		t.Setenv(NoSkipsVariable, noSkips)
		program := &ending{TB: t}
		file := &ending{TB: t}
		there := &ending{TB: t}
		Program(program, "no-such-program")
		File(file, "no-such-file")
		if program.how != want || file.how != want {
			t.Errorf("no skips = %q: %q without a program, %q without a file, want %q", noSkips, program.how, file.how, want)
		}
		if Program(there, "no-such-program", self) != self || File(there, self) != self || there.how != "" {
			t.Errorf("no skips = %q: %s was not found", noSkips, self)
		}
	}
}
