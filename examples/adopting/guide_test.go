package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

const guide = "../../docs/adopting.md"

var sqlBlock = regexp.MustCompile("(?s)```sql\n(.*?)```")

func readGuide(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile(guide)
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

// requireInGuide fails the test unless the guide shows command, on its own line or inline.
func requireInGuide(t *testing.T, command string) {
	t.Helper()
	page := readGuide(t)
	for _, shown := range []string{command + "\n", command + "  ", "`" + command + "`"} {
		if strings.Contains(page, shown) {
			return
		}
	}
	t.Fatalf("%s does not show: %s", guide, command)
}

// sqlOfGuide returns the blocks of SQL under a heading of the guide.
func sqlOfGuide(t *testing.T, heading string) (blocks []string) {
	t.Helper()
	_, section, _ := strings.Cut(readGuide(t), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, match := range sqlBlock.FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, match[1])
	}
	if len(blocks) == 0 {
		t.Fatalf("%s has no SQL under %q", guide, heading)
	}
	return blocks
}
