package main

import (
	_ "embed"
	"os"
	"regexp"
	"strings"
	"testing"
)

const guide = "../../docs/adopting.md"

//go:embed README.md
var readme string

var sqlBlock = regexp.MustCompile("(?s)```sql\n(.*?)```")

func readGuide(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile(guide)
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

// requireInGuide fails the test unless the guide or the README shows command, on its own line or
// inline.
func requireInGuide(t *testing.T, command string) {
	t.Helper()
	page := readGuide(t) + readme
	for _, shown := range []string{command + "\n", command + "  ", "`" + command + "`"} {
		if strings.Contains(page, shown) {
			return
		}
	}
	t.Fatalf("%s does not show: %s", guide, command)
}

//go:embed db/hand_back.sql
var handBack string

// wayBackSQL returns the scripts for going back to the poller: the guide's own, and the linked one.
func wayBackSQL(t *testing.T) []string {
	t.Helper()
	return append(sqlOfGuide(t, "Go back to the poller"), handBack)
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
