package schema

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Differences compares a database at version [Latest] with the objects that the migrations create.
// It needs no privileges. It ignores additional objects, renamed indexes and constraints, and
// customised autovacuum values.
func Differences(ctx context.Context, conn *pgx.Conn) (differences []Difference, err error) {
	expected, err := Expected()
	if err != nil {
		return nil, err
	}
	actual, sequence, err := Read(ctx, conn, expected.Tables(), expected.Objects...)
	if err != nil {
		return nil, err
	}
	return compare(expected, actual, sequence), nil
}

// compare returns the differences between expected and actual, sorted by [repairOrder].
func compare(expected List, actual []Object, sequence eventsdb.IDSequenceRow) (differences []Difference) {
	for _, want := range expected.Objects {
		d := compareObject(want, expected.Modes, actual)
		if d == nil {
			continue
		}
		last := len(differences) - 1
		if last >= 0 && want.Kind == KindAutovacuum && differences[last].Name() == d.Name() {
			// Merge a table's autovacuum settings into one difference.
			differences[last].Want.Definition += ", " + want.Definition
		} else {
			differences = append(differences, *d)
		}
	}
	if d := compareSequence(sequence, actual); d != nil {
		differences = append(differences, *d)
	}
	slices.SortStableFunc(differences, func(a, b Difference) int {
		return cmp.Compare(slices.Index(repairOrder, a.Want.Kind), slices.Index(repairOrder, b.Want.Kind))
	})
	return differences
}

// compareObject returns how want differs from its counterpart in actual, or nil. modes lists the
// alternative function definitions that are also accepted.
func compareObject(want Object, modes, actual []Object) *Difference {
	if want.Kind != KindTable && want.Relation != "" && !containsObject(actual, KindLogging, want.Relation, want.Relation) {
		return nil // The missing table is already reported.
	}
	if want.Kind == KindExecute && !containsObject(actual, KindExecute, "", want.Name) {
		return nil // The function is already reported as missing, or as not SECURITY DEFINER.
	}
	if strings.HasPrefix(want.Definition, "nextval(") {
		return nil // compareSequence checks this default.
	}

	d := Difference{Want: want, State: Missing}
	for i, a := range actual {
		if a.Kind != want.Kind || a.Relation != want.Relation {
			continue
		}
		var equal bool
		sameName := a.Name == want.Name
		switch want.Kind {
		case KindIndex, KindPrimaryKey, KindCheck, KindForeignKey: // Any name is accepted.
			equal = a.Definition == want.Definition
		case KindAutovacuum, KindStatistics, KindView: // Any definition is accepted.
			equal = sameName
		case KindLogging: // Replication tools make all tables logged, which is only slower.
			equal = a.Definition == "on" || want.Definition == "off"
		case KindFunction:
			equal = sameName && (sameDefinition(a, want) || slices.ContainsFunc(modes, func(m Object) bool { return sameDefinition(a, m) }))
		default:
			equal = sameName && a.Definition == want.Definition
		}
		switch {
		case equal && a.Valid:
			return nil
		case equal && want.Kind == KindIndex:
			d.Found = &actual[i]
			d.State = Invalid
		case equal:
			d.Found = &actual[i]
			d.State = Disabled
		case a.Name == want.Name && d.Found == nil:
			d.Found = &actual[i]
			d.State = a.Definition
			if want.Kind == KindTrigger || want.Kind == KindFunction {
				d.State = Different
			}
		}
	}
	return &d
}

func containsObject(objects []Object, kind, relation, name string) bool {
	return slices.ContainsFunc(objects, func(o Object) bool { return o.Kind == kind && o.Relation == relation && o.Name == name })
}

// sameDefinition compares two functions. It ignores white space and comments, which some migration
// tools change or remove.
func sameDefinition(a, b Object) bool {
	return a.Definition == b.Definition || slices.Equal(codeWords(a.Definition), codeWords(b.Definition))
}

// quoteOrComment matches quoted text as its first group, so that no comment can begin inside it.
// Dollar quotes do not count, because in our functions they enclose code.
var quoteOrComment = regexp.MustCompile(`('[^']*'|"[^"]*")|--[^\r\n]*|(?s:/\*.*?\*/)`)

// codeWords splits SQL at white space, and leaves out the comments.
func codeWords(sql string) []string {
	return strings.Fields(quoteOrComment.ReplaceAllString(sql, "$1 "))
}

// compareSequence returns how the sequence of events.outbox.id differs, or nil. The sequence may
// have any name.
func compareSequence(s eventsdb.IDSequenceRow, actual []Object) *Difference {
	d := Difference{Want: Object{Kind: KindSequence, Relation: "outbox", Name: cmp.Or(s.Name, IDSequence)}}
	switch {
	case !containsObject(actual, KindColumn, "outbox", "id"):
		return nil // The missing column or table is already reported.
	case !s.Drawn && containsObject(actual, KindDefault, "outbox", "id"):
		return nil // A custom default that uses no sequence is allowed.
	case s.Drawn && s.Owned:
		return nil
	case s.Name == "":
		d.State = Missing
	case !s.Drawn:
		d.State = "not the default of column id"
	default:
		d.State = "owned by " + cmp.Or(s.Owner, "no table") + ", not by events.outbox"
	}
	return &d
}
