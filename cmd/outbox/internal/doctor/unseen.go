package doctor

import (
	"fmt"
	"slices"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/cmd/outbox/internal/view"
	"github.com/outbox/outbox/internal/operate/status"
)

// addUnseen adds a note for each subscription to an unseen type. The text output folds those that
// have the same likely misspelling, and those that have none.
func (e *Examination) addUnseen(unseen []status.UnseenType) {
	sets := make(map[misspelling][]status.UnseenType)
	for _, u := range unseen {
		sets[misspellingOf(u)] = append(sets[misspellingOf(u)], u)
	}
	for _, u := range unseen {
		e.add("subscriptions", ResultNote, "", "%s", u)
		switch set := sets[misspellingOf(u)]; {
		case len(set) < view.FoldFrom:
		case u == set[len(set)-1]:
			e.last().summary = summariseUnseen(set)
		default:
			e.last().folded = true
		}
	}
}

// misspelling is the zero value for a type that resembles no other.
type misspelling struct{ written, meant string }

func misspellingOf(u status.UnseenType) misspelling {
	if u.Similar == "" {
		return misspelling{}
	}
	return misspelling{u.Type, u.Similar}
}

func summariseUnseen(set []status.UnseenType) string {
	const details = " `outbox catalogue` lists the subscriptions."
	first := set[0]
	if first.Similar != "" {
		return fmt.Sprintf("%d subscribers subscribe to %q, which no worker has seen in the last 30 days. Did you mean %q?",
			len(set), first.Type, first.Similar) + details
	}
	var types []string
	for _, u := range set {
		types = append(types, u.Type)
	}
	slices.Sort(types)
	types = slices.Compact(types)
	return "workers have seen no event of " + screen.Count(len(types), "subscribed type") + " in the last 30 days." + details
}
