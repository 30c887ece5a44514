package archivefile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// A read-only handle refuses to truncate, as a handle that appends does on Windows.
func TestTruncateThroughASecondHandle(t *testing.T) {
	t.Parallel()
	for replaced, want := range map[bool]string{false: "whole", true: "another file"} {
		path := filepath.Join(t.TempDir(), "events.jsonl")
		writeErr := os.WriteFile(path, []byte("whole, torn"), 0o600)
		handle, err := os.Open(path)
		if replaced {
			err = errors.Join(err, os.Remove(path), os.WriteFile(path, []byte(want), 0o600))
		}
		if err := errors.Join(writeErr, err); err != nil {
			t.Fatal(err)
		}
		f := &File{file: handle}
		truncateErr := f.truncate(5)
		got, err := os.ReadFile(path)
		if err := errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
		if string(got) != want || (truncateErr != nil) != replaced {
			t.Errorf("replaced = %t: got %q and %v, want %q", replaced, got, truncateErr, want)
		}
	}
}
