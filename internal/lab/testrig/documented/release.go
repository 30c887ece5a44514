package documented

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// BuildRelease builds the binary of an earlier commit with the commands of the upgrade page. The
// checkout at root takes the place of GitHub.
func BuildRelease(t *testing.T, root, commit string) (program string) {
	t.Helper()
	checkout, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	commands := Code(t, filepath.Join(root, "docs/upgrading.md"))["Special cases"][""] // the last block
	commands = strings.NewReplacer("https://github.com/outbox/outbox", `"$1"`, "COMMIT", commit).Replace(commands)
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", commands, "sh", checkout)
	cmd.Dir = t.TempDir()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("build release %s, which the git history must have: %v\n%s", commit, err, out)
	}
	return filepath.Join(cmd.Dir, "outbox-"+commit)
}
