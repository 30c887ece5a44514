package migrations

import (
	"fmt"
	"strings"
)

// part is one migration of another tool: a step, or a piece of a step that has to run alone.
type part struct {
	version       int    // of the schema, after the step
	title         string // the file's name between its number and its extension
	transactional bool
	contents      []content
}

// content is one file of a part.
type content struct{ extension, text string }

const (
	gooseExtension = ".sql"
	upExtension    = ".up.sql"
	downExtension  = ".down.sql"
)

// partsOf returns the migrations that a tool needs for the steps.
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
	return part{
		version:       step.version,
		title:         partTitle(step),
		transactional: step.transactional,
		contents:      []content{{gooseExtension, heading([]source{step}) + "\n" + text}},
	}
}

const runInTransaction = "-- Run it in a transaction, or send it as one query.\n\n"

func downHeading(step source) string {
	return fmt.Sprintf("-- Schema of the outbox, from version %d back to %d.\n", step.version, step.version-1)
}

func plainPart(step source) part {
	up := heading([]source{step}) + runInTransaction + precondition(step) + "\n" + plain(step.up)
	down := downHeading(step) + runInTransaction + plain(step.down)
	return part{
		version:       step.version,
		title:         partTitle(step),
		transactional: true,
		contents:      []content{{upExtension, up}, {downExtension, down}},
	}
}

// statementParts gives each statement of a step its own file, so that each commits alone.
// PostgreSQL refuses CONCURRENTLY in a query of several statements. The statements of the Down part
// must undo those of the Up part one by one, in the same order.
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
			version:       step.version,
			title:         fmt.Sprintf("%s_%d", partTitle(step), i+1),
			transactional: s.index() == "",
			contents:      []content{{upExtension, up + string(s)}, {downExtension, down}},
		})
	}
	return parts, nil
}

// withoutCleanups removes each DROP INDEX that only precedes the build of the same index. In a file
// of its own it would not run again after a failed build, so [instructions] names it instead.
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

// instructions returns the comment that says how to run a file with one statement.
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
