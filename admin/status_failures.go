package admin

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
)

// FailuresAtMost is how many failed deliveries [FailuresByError] reads.
const FailuresAtMost = 5000

// ErrorClass has the failed deliveries whose errors begin alike, apart from ids, numbers and quoted
// texts. An HTTP status at the beginning tells classes apart.
type ErrorClass struct {
	// ID is the same in every call, and does not contain the error's text.
	ID string
	// Example is the beginning of the newest event's error, on one line.
	Example string
	// Parts has one delivery for each event, the newest first.
	Parts []Part
}

// FailuresByError classifies a subscriber's deliveries in a state, [Retrying] or [Dead]. The
// largest class comes first. complete is false if there may be older failures than those read.
func FailuresByError(ctx context.Context, db DB, subscriber string, state State) (classes []ErrorClass, complete bool, err error) {
	defer wrapError(&err, "classify failures")
	if subscriber == "" || state != Retrying && state != Dead {
		return nil, false, fmt.Errorf("need a subscriber and the state retrying or dead, got %q and %q", subscriber, state)
	}
	f := Filter{State: state, Subscriber: subscriber}
	if err := f.Validate(); err != nil {
		return nil, false, err
	}
	c := errorClassifier{byText: make(map[string]int), byPattern: make(map[string]int)}
	err = withRoster(ctx, db, func(r *roster) error {
		next, err := r.scanPage(ctx, f, Page{Limit: FailuresAtMost, Newest: true}, LookAtMost, c.add)
		complete = next == nil
		return err
	})
	if err != nil {
		return nil, false, err
	}
	slices.SortStableFunc(c.classes, func(a, b ErrorClass) int { return cmp.Compare(len(b.Parts), len(a.Parts)) })
	return c.classes, complete, nil
}

// Failures returns how many of the subscriber's deliveries are [Retrying], or [Dead]. Unlike the
// fields Failing and Dead, it also says whether counting stopped.
func (s *SubscriberStatus) Failures(state State) Number {
	return map[State]Number{Retrying: s.failing, Dead: s.dead}[state]
}

// errorClassifier sorts failed deliveries into classes. Its maps hold indexes of classes.
type errorClassifier struct {
	classes   []ErrorClass
	byPattern map[string]int
	byText    map[string]int // spares the regular expressions for an error that repeats
}

// add takes an event that a filter by subscriber has found, which has at most one entry in
// LackedBy.
func (c *errorClassifier) add(e Event) {
	text := e.LastError
	if len(e.LackedBy) > 0 {
		text = e.LackedBy[0].LastError
	}
	text = fmt.Sprintf("%.300s", text)
	index, seen := c.byText[text]
	if !seen {
		index = c.classOf(text)
		c.byText[text] = index
	}
	class := &c.classes[index]
	class.Parts = append(class.Parts, partsOf(e.ID, e.LackedBy)...)
}

// classOf returns the index of an error's class, which it adds if it is new.
func (c *errorClassifier) classOf(text string) int {
	pattern := errorPattern(text)
	if _, seen := c.byPattern[pattern]; !seen {
		sum := sha256.Sum256([]byte(pattern))
		c.byPattern[pattern] = len(c.classes)
		c.classes = append(c.classes, ErrorClass{ID: hex.EncodeToString(sum[:8]), Example: oneLine(text)})
	}
	return c.byPattern[pattern]
}
