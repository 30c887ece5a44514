//go:build unix

package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
)

// hintRow names the test that runs the commands which a file prints.
type hintRow struct {
	file     string // the start of a path, without "cmd/outbox/internal/"
	commands string // separated by commas; "…" is a computed verb
	test     func(*testing.T)
}

// hintRows has the commands of errors, log lines, SQL hints, alerts and the console's pages. Those
// of status and doctor are in adviceRows.
var hintRows = []hintRow{
	{"admin/action_group.go", "migrate up", TestAdviceCuresItsError},
	{"admin/action_group.go", "subscriber rename", TestAdviceOnNames},
	{"audit/audit.go", "audit create, audit sql", TestAudit},
	{"console/event.go", "events show", TestAdviceOnATruncatedPayload},
	{"console/pause.go", "…", TestAdviceDoesWhatTheConsoleDoes},
	{"console/replay.go", "subscriber replay", TestAdviceDoesWhatTheConsoleDoes},
	{"console/scheduled.go", "scheduled list", TestAdviceListsWhatTheConsoleLists},
	{"console/scheduled_cancel.go", "scheduled cancel", TestAdviceDoesWhatTheConsoleDoes},
	{"console/search.go", "events list", TestAdviceListsWhatTheConsoleLists},
	{"console/selection.go", "events …", TestAdviceDoesWhatTheConsoleDoes},
	{"console/text.go", "migrate notify", TestDrillNotificationsOff},
	{"console/text.go", "migrate up", TestAdviceCuresItsError},
	{"console/text.go", "protect, reset-copy", TestProtect},
	{"console/text.go", "run", TestAdviceOnATypeWithoutASubscriber},
	{"console/text.go", "subscriber forget", TestAdviceOfAnAdoption},
	{"console/text.go", "subscriber replay", TestAdviceDoesWhatTheConsoleDoes},
	{"db/schema/10_deleting.sql", "dead discard", TestDeadLettersInSQL},
	{"db/schema/10_deleting.sql", "events show", TestShowAnswersForEachSubscriber},
	{"demo/", "bench", TestBench},
	{"deploy/", "dead list, events list, events show, group list, scheduled list", TestAdviceOfAlertsAndDashboards},
	{"events/retry.go", "events retry", TestAdviceRetriesOnlyTheBlocker},
	{"events/show.go", "events list, events show", TestAdviceAnswers},
	{"events/show_subscribers.go", "events …", TestAdviceOfShowOnANarrowTerminal},
	{"internal/group/roster/", "group rename, subscriber rename, subscriber forget", TestAdviceOnNames},
	{"internal/lib/words/advice.go", "run", TestAdviceOnATypeWithoutASubscriber},
	{"internal/publish/driver.go", "migrate up", TestAdviceCuresItsError},
	{"internal/schema/endpoint.go", "protect, reset-copy", TestProtect},
	{"internal/schema/installed.go", "migrate sql, migrate up", TestAdviceUpgrades},
	{"internal/worker/health/state.go", "migrate notify", TestDrillNotificationsOff},
	{"internal/worker/preflight/", "migrate up", TestAdviceCuresItsError},
	{"internal/worker/preflight/", "migrate sql, migrate notify", TestMigrate},
	{"internal/worker/scheduled/mover.go", "scheduled list", TestDrillOverdueEvents},
	{"migrate/migrate.go", "migrate up", TestDrillDamagedSchema},
	{"migrations/adoption.go", "dead list, run, subscriber forget", TestAdviceOfAnAdoption},
	{"migrations/", "protect, reset-copy", TestProtect},
	{"migrations/", "migrate sql", TestAdviceUpgrades},
	{"migrations/", "migrate up", TestAdviceCuresItsError},
	{"poller/internal/partitionlock/inspect.go", "tail", TestTail},
	{"retention/archive.go", "audit backfill", TestAudit},
	{"retention/erase.go", "events list", TestAdviceAnswers},
	{"retention/protect.go", "migrate up", TestAdviceCuresItsError},
	{"retention/", "protect, reset-copy", TestProtect},
	{"run/", "archive", TestAdviceAnswers},
	{"run/config.go", "subscriber replay", TestReplayAsksOnATerminal},
	{"scheduled/scheduled.go", "scheduled list", TestAdviceAnswers},
	{"sinks/open.go", "sinks", TestAdviceAnswers},
	{"subscriber/group.go", "subscriber list", TestAdviceAnswers},
}

// diagnoses need no row. The drills run them in every incident.
var diagnoses = []string{"status", "doctor"}

// Every printed command exists with its flags. Outside of a help text, a test also runs it.
func TestAdviceIsListed(t *testing.T) {
	t.Parallel()
	unused := make(map[[2]string]bool)
	for _, row := range hintRows {
		for command := range strings.SplitSeq(row.commands, ", ") {
			unused[[2]string{row.file, command}] = true
		}
	}

	root := newRootCommand(&cli.App{})
	for _, file := range printingFiles(t) {
		messages, help := textsOf(t, file)
		checkCommands(t, root, file, help)
		commands := checkCommands(t, root, file, messages)
		if adviceSources.MatchString("../../" + file) {
			continue
		}
		file = strings.TrimPrefix(file, "cmd/outbox/internal/")
		for _, command := range commands {
			i := slices.IndexFunc(hintRows, func(row hintRow) bool {
				return row.test != nil && strings.HasPrefix(file, row.file) && slices.Contains(strings.Split(row.commands, ", "), command)
			})
			if i >= 0 {
				delete(unused, [2]string{hintRows[i].file, command})
			} else if !slices.Contains(diagnoses, command) {
				t.Errorf("%s prints %q: run it in a test, and add it to hintRows", file, command)
			}
		}
	}
	for hint := range unused {
		t.Errorf("%s no longer prints %q", hint[0], hint[1])
	}
}

var (
	printingFile = regexp.MustCompile(`\.go$|^console/templates/|^db/schema/|^deploy/(prometheus|grafana)/`)
	otherFile    = regexp.MustCompile(`_test\.|testdata/|^(\.|bench/|examples/|tools/|internal/testrig/|db/\w+db/)`)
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

// textsOf returns a file's texts, each on lines of its own. help has those that describe a command.
func textsOf(t *testing.T, file string) (messages, help string) {
	t.Helper()
	if path.Ext(file) != ".go" {
		return commentLine.ReplaceAllString(manualPage(t, file), ""), ""
	}
	parsed, err := parser.ParseFile(token.NewFileSet(), "../../"+file, nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	ast.PreorderStack(parsed, nil, func(node ast.Node, parents []ast.Node) bool {
		text := joinedString(node)
		switch {
		case !strings.Contains(text, "outbox"):
		case slices.ContainsFunc(parents, setsHelp):
			help += text + "\n"
		default:
			messages += text + "\n"
		}
		return true
	})
	return messages, help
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

func setsHelp(node ast.Node) bool {
	var field ast.Expr
	switch node := node.(type) {
	case *ast.KeyValueExpr:
		field = node.Key
	case *ast.AssignStmt:
		if selector, ok := node.Lhs[0].(*ast.SelectorExpr); ok {
			field = selector.Sel
		}
	}
	return slices.Contains([]string{"Short", "Long", "Example"}, fmt.Sprint(field))
}

// commandInText ends at a backquote, at punctuation, or before the comment of an example.
var commandInText = regexp.MustCompile("(?m)(made by |[./_-]|`|^)?\\boutbox ( ?…|[a-z][a-z-]*(?:  …| [^\\s`|,;:.)\"<]+(?:[,:.]+[\\w/{][^\\s`]*)?)*)")

// checkCommands returns the names of the commands in text. It reports unknown commands and flags.
func checkCommands(t *testing.T, root *cobra.Command, file, text string) (names []string) {
	t.Helper()
	for _, found := range commandInText.FindAllStringSubmatch(text, -1) {
		before := found[1]
		line := found[2]
		cmd, rest, _ := root.Find(strings.Fields(line))
		switch {
		case before != "" && before != "`": // the table's name, or the marker in a comment
		case cmd.HasSubCommands() && len(rest) > 0 && strings.ContainsAny(rest[0], "…%"):
			names = append(names, strings.TrimPrefix(cmd.CommandPath()+" …", "outbox "))
		case cmd == root && before == "": // a sentence about the outbox
		case cmd.HasSubCommands() && len(rest) > 0 && rest[0][0] != '-':
			t.Errorf("%s: there is no command for: outbox %s", file, line)
		default:
			for _, flag := range printedFlag.FindAllStringSubmatch(line, -1) {
				if flag[1] != "help" && cmd.Flag(flag[1]) == nil {
					t.Errorf("%s: %s has no --%s", file, cmd.CommandPath(), flag[1])
				}
			}
			// A command that has subcommands prints its help.
			if !cmd.HasSubCommands() && !slices.Contains(rest, "--help") {
				names = append(names, strings.TrimPrefix(cmd.CommandPath(), "outbox "))
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}
