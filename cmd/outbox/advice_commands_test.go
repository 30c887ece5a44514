//go:build unix

package main

import (
	"go/ast"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
)

// The commands in errors, log lines, help texts, SQL hints, alerts and the console's pages are read
// from the source.
func TestPrintedCommandsAndFlagsExist(t *testing.T) {
	t.Parallel()
	root := newRootCommand(&cli.App{})
	checked := 0
	for _, file := range printingFiles(t) {
		checked += checkCommands(t, root, file, textsOf(t, file))
	}
	if checked == 0 {
		t.Error("found no printed command, want many: the search is broken")
	}
}

var (
	printingFile = regexp.MustCompile(`\.go$|^console/templates/|^db/schema/|^deploy/(prometheus|grafana)/`)
	otherFile    = regexp.MustCompile(`_test\.|testdata/|^(\.|bench/|examples/|tools/|internal/lab/testrig/|db/\w+db/)`)
	commentLine  = regexp.MustCompile(`(?m)(^|\s)(--|#) .*`)
)

// printingFiles returns the files whose texts reach a user.
func printingFiles(t *testing.T) (files []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS("../.."), ".", func(file string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() && printingFile.MatchString(file) && !otherFile.MatchString(file) {
			files = append(files, file)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// textsOf returns a file's texts, each on lines of its own.
func textsOf(t *testing.T, file string) (texts string) {
	t.Helper()
	if path.Ext(file) != ".go" {
		return commentLine.ReplaceAllString(manualPage(t, file), "")
	}
	visitNodes(t, "../../"+file, func(node ast.Node) {
		if text := joinedString(node); strings.Contains(text, "outbox") {
			texts += text + "\n"
		}
	})
	return texts
}

// joinedString returns the value of a sum of strings, with "…" for each part that is computed.
func joinedString(node ast.Node) string {
	switch node := node.(type) {
	case *ast.BasicLit:
		return stringOf(node)
	case *ast.BinaryExpr:
		return joinedString(node.X) + joinedString(node.Y)
	}
	return " … "
}

// commandInText ends at a backquote, at punctuation, or before the comment of an example.
var commandInText = regexp.MustCompile("(?m)(made by |[./_-]|`|^)?\\boutbox ( ?…|[a-z][a-z-]*(?:  …| [^\\s`|,;:.)\"<]+(?:[,:.]+[\\w/{][^\\s`]*)?)*)")

// checkCommands reports unknown commands and flags in text. It counts the known commands.
func checkCommands(t *testing.T, root *cobra.Command, file, text string) (known int) {
	t.Helper()
	for _, found := range commandInText.FindAllStringSubmatch(text, -1) {
		before := found[1]
		line := found[2]
		cmd, rest, _ := root.Find(strings.Fields(line))
		switch {
		case before != "" && before != "`": // the table's name, or the marker in a comment
		case cmd.HasSubCommands() && len(rest) > 0 && strings.ContainsAny(rest[0], "…%"): // a computed verb
		case cmd == root && before == "": // a sentence about the outbox
		case cmd.HasSubCommands() && len(rest) > 0 && rest[0][0] != '-':
			t.Errorf("%s: there is no command for: outbox %s", file, line)
		default:
			for _, flag := range printedFlag.FindAllStringSubmatch(line, -1) {
				if flag[1] != "help" && cmd.Flag(flag[1]) == nil {
					t.Errorf("%s: %s has no --%s", file, cmd.CommandPath(), flag[1])
				}
			}
			known++
		}
	}
	return known
}
