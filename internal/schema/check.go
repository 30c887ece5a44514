package schema

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Differences compares the objects in a database of version [Latest] with what the migrations make.
// It needs no privilege. Additional objects, other names of indexes and constraints, and other
// values for autovacuum are no differences.
func Differences(ctx context.Context, db pgsession.Beginner) (differences []Difference, err error) {
	expected, err := Expected()
	if err != nil {
		return nil, err
	}
	actual, sequence, err := Read(ctx, db, expected.Tables())
	if err != nil {
		return nil, err
	}
	return compare(expected, actual, sequence), nil
}

// compare returns the differences in the order of [kinds].
func compare(expected List, actual []Object, sequence eventsdb.IDSequenceRow) (differences []Difference) {
	for _, want := range expected.Objects {
		d := lookAt(want, expected.Modes, actual)
		if last := len(differences) - 1; d != nil && last >= 0 && want.Kind == KindAutovacuum && differences[last].Name() == d.Name() {
			differences[last].Want.Definition += ", " + want.Definition
		} else if d != nil {
			differences = append(differences, *d)
		}
	}
	if d := lookAtSequence(sequence, actual); d != nil {
		differences = append(differences, *d)
	}
	slices.SortStableFunc(differences, func(a, b Difference) int {
		return cmp.Compare(slices.Index(kinds, a.Want.Kind), slices.Index(kinds, b.Want.Kind))
	})
	return leaveNotifyOff(differences)
}

// lookAt returns how an object differs, or nil.
func lookAt(want Object, modes, actual []Object) *Difference {
	if want.Kind != KindTable && want.Relation != "" && !has(actual, KindLogging, want.Relation, want.Relation) {
		return nil // the missing table is a difference already
	}
	if want.Kind == KindExecute && !has(actual, KindExecute, "", want.Name) {
		return nil // the function is missing or is not SECURITY DEFINER, which is a difference already
	}
	if strings.HasPrefix(want.Definition, "nextval(") {
		return nil // see lookAtSequence
	}
	d := Difference{Want: want, State: Missing}
	for i, a := range actual {
		if a.Kind != want.Kind || a.Relation != want.Relation {
			continue
		}
		var equal bool
		switch named := a.Name == want.Name; want.Kind {
		case KindIndex, KindPrimaryKey, KindCheck, KindForeignKey: // by any name
			equal = a.Definition == want.Definition
		case KindAutovacuum, KindStatistics: // with any value
			equal = named
		case KindFunction:
			equal = named && (sameWords(a, want) || slices.ContainsFunc(modes, func(m Object) bool { return sameWords(a, m) }))
		default:
			equal = named && a.Definition == want.Definition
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

func has(objects []Object, kind, relation, name string) bool {
	return slices.ContainsFunc(objects, func(o Object) bool { return o.Kind == kind && o.Relation == relation && o.Name == name })
}

// sameWords compares functions without white space, which some migration tools change.
func sameWords(a, b Object) bool {
	return slices.Equal(strings.Fields(a.Definition), strings.Fields(b.Definition))
}

// lookAtSequence returns how the sequence of events.outbox.id differs, or nil. It can have any
// name, and column id can have a default that uses no sequence.
func lookAtSequence(s eventsdb.IDSequenceRow, actual []Object) *Difference {
	d := Difference{Want: Object{Kind: KindSequence, Relation: "outbox", Name: cmp.Or(s.Name, IDSequence)}}
	switch {
	case !has(actual, KindColumn, "outbox", "id"), !s.Drawn && has(actual, KindDefault, "outbox", "id"), s.Drawn && s.Owned:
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

// leaveNotifyOff removes the difference that the trigger of NOTIFY is disabled, because somebody
// wants polling. If other triggers are disabled too, it was an accident, such as an interrupted
// pg_restore --disable-triggers.
func leaveNotifyOff(differences []Difference) []Difference {
	off := func(d Difference) bool { return d.Want.Kind == KindTrigger && d.State == Disabled }
	first := slices.IndexFunc(differences, off)
	if first < 0 || differences[first].Want.Name != "outbox_notify" || slices.ContainsFunc(differences[first+1:], off) {
		return differences
	}
	return slices.Delete(differences, first, first+1)
}
