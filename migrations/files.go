package migrations

import (
	"fmt"
	"strings"
)

// part is one migration as exported for another tool. It contains a whole step (one embedded goose
// file), or a single statement of a step whose statements must commit separately.
type part struct {
	version int    // the schema version after the step
	title   string // the file's name between its number and its extension
	files   []partFile
}

// partFile is one file of a part.
type partFile struct {
	extension, text string
	transactional   bool
}

const (
	gooseExtension = ".sql"
	upExtension    = ".up.sql"
	downExtension  = ".down.sql"
)

// partsOf converts steps to the migrations of the given format.
func partsOf(format Format, steps []source) ([]part, error) {
	var parts []part
	for _, step := range steps {
		switch {
		case format == FormatGoose:
			parts = append(parts, goosePart(step))
		case step.transactional:
			parts = append(parts, plainPart(step))
		default:
			pieces, err := statementParts(step)
			if err != nil {
				return nil, err
			}
			parts = append(parts, pieces...)
		}
	}
	return parts, nil
}

func partTitle(step source) string { return fmt.Sprintf("outbox_v%02d_%s", step.version, step.title()) }

func goosePart(step source) part {
	text := strings.Replace(step.text, gooseUp, gooseUp+enclose(precondition(step))+"\n", 1)
	// sqlc does not know the internal tables if an earlier script has created them in DO blocks.
	text = strings.ReplaceAll(text, "\nALTER TABLE events.outbox_", "\nALTER TABLE IF EXISTS\n    events.outbox_")
	return part{
		version: step.version,
		title:   partTitle(step),
		files:   []partFile{{gooseExtension, heading([]source{step}) + "\n" + text, step.transactional}},
	}
}

const runInTransaction = "-- Run it in a transaction, or send it as one query.\n\n"

func downHeading(step source) string {
	return fmt.Sprintf("-- Schema of the outbox, from version %d back to %d.\n", step.version, step.version-1)
}

func plainPart(step source) part {
	up := heading([]source{step}) + runInTransaction + precondition(step) + "\n" + plainSQL(step.up)
	down := downHeading(step) + runInTransaction + plainSQL(step.down)
	return part{
		version: step.version,
		title:   partTitle(step),
		files:   []partFile{{upExtension, up, true}, {downExtension, down, true}},
	}
}

// statementParts puts each statement of a step into its own file, so that each commits separately.
// PostgreSQL rejects CONCURRENTLY in a multi-statement query. The step's Down statements must undo
// its Up statements one by one, in the same order.
func statementParts(step source) ([]part, error) {
	ups := withoutCleanups(splitStatements(step.up))
	downs := withoutCleanups(splitStatements(step.down))
	if len(ups) != len(downs) {
		return nil, fmt.Errorf("%s has %d statements up and %d down", step.name, len(ups), len(downs))
	}
	var parts []part
	for i, s := range ups {
		up := heading([]source{step}) + instructions(s)
		if s.index() == "" {
			up += precondition(step) + "\n"
		}
		down := downHeading(step) + instructions(downs[i]) + string(downs[i])
		parts = append(parts, part{
			version: step.version,
			title:   fmt.Sprintf("%s_%d", partTitle(step), i+1),
			files: []partFile{
				{upExtension, up + string(s), s.index() == ""},
				{downExtension, down, downs[i].index() == ""},
			},
		})
	}
	return parts, nil
}

// withoutCleanups removes each DROP INDEX that directly precedes the build of the same index. Its
// purpose is to clean up after a failed build, but a tool would not rerun it from a separate file.
// [instructions] tells the user to run it instead.
func withoutCleanups(statements []statement) []statement {
	var kept []statement
	for i, s := range statements {
		rebuilt := i+1 < len(statements) && statements[i+1].buildsIndex() && statements[i+1].index() == s.index()
		if !rebuilt {
			kept = append(kept, s)
		}
	}
	return kept
}

// instructions returns the SQL comment that explains how to run a file that contains only s.
func instructions(s statement) string {
	const alone = "-- It cannot run in a transaction.\n"
	switch {
	case s.buildsIndex():
		return alone + "-- A failed build leaves an invalid index. Before you try again, run:\n" +
			"--   DROP INDEX CONCURRENTLY IF EXISTS events." + s.index() + "\n\n"
	case s.index() != "":
		return alone + "\n"
	}
	return runInTransaction
}
