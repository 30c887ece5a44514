package status

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// FailuresAtMost is the maximum number of failed deliveries that [FailuresByError] reads.
const FailuresAtMost = 5000

// ErrorClass groups the failed deliveries whose errors have the same first 100 bytes and the same
// wrapped cause, ignoring ids, numbers and quoted strings. Errors with different HTTP statuses are
// in different classes.
type ErrorClass struct {
	// ID identifies the class. It is stable across calls, and does not contain the error's text.
	ID string
	// Example is the beginning of the newest event's error, on one line.
	Example string
	// Parts holds one delivery for each event, newest first.
	Parts []states.Part
}

// FailuresByError groups a subscriber's failed deliveries by their error, largest class first.
// state must be [states.Retrying] or [states.Dead]. Withdrawn deliveries are no failures, and are
// left out.
//
// It reads only the newest [FailuresAtMost] failures. complete is false if there may be older ones.
func FailuresByError(
	ctx context.Context, db transaction.DB, subscriber string, state states.State,
) (classes []ErrorClass, complete bool, err error) {
	defer errtext.Wrap(&err, "classify failures")
	if subscriber == "" || state != states.Retrying && state != states.Dead {
		return nil, false, fmt.Errorf("need a subscriber and the state retrying or dead, got %q and %q", subscriber, state)
	}
	f := inspect.Filter{State: state, Subscriber: subscriber}
	if err := f.Validate(); err != nil {
		return nil, false, err
	}

	c := errorClassifier{byText: make(map[string]int), byPattern: make(map[string]int)}
	err = inspect.WithScan(ctx, db, f, func(r *states.Roster, filter states.Filter) error {
		r = r.ForSubscriber(filter.Subscriber)
		filter.SkipWithdrawn = true
		next, err := r.ScanPage(ctx, filter, states.Page{Limit: FailuresAtMost, Newest: true}, inspect.LookAtMost, c.add)
		complete = next == nil
		return err
	})
	if err != nil {
		return nil, false, err
	}
	slices.SortStableFunc(c.classes, func(a, b ErrorClass) int { return cmp.Compare(len(b.Parts), len(a.Parts)) })
	return c.classes, complete, nil
}

// Failures returns how many of the subscriber's deliveries are in state, which is [states.Retrying]
// or [states.Dead]. Unlike the fields Failing and Dead, the result also says whether it is a lower
// bound.
func (s *SubscriberStatus) Failures(state states.State) states.Number {
	return map[states.State]states.Number{states.Retrying: s.failing, states.Dead: s.dead}[state]
}

// errorClassifier groups failed deliveries into classes.
type errorClassifier struct {
	classes []ErrorClass
	// byPattern maps the pattern of an error to an index in classes.
	byPattern map[string]int
	// byText caches the index for each error text, so that a repeated error skips the regular
	// expressions.
	byText map[string]int
}

// add classifies the failure of e. e must come from a filter by subscriber, so that LackedBy has at
// most one entry.
func (c *errorClassifier) add(e states.Event) {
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
	class.Parts = append(class.Parts, states.PartsOf(e.ID, e.LackedBy)...)
}

// classOf returns the index of the class for an error text, and creates the class if needed.
func (c *errorClassifier) classOf(text string) int {
	pattern := errorPattern(text) + wrappedCause(text)
	if _, seen := c.byPattern[pattern]; !seen {
		sum := sha256.Sum256([]byte(pattern))
		c.byPattern[pattern] = len(c.classes)
		c.classes = append(c.classes, ErrorClass{ID: hex.EncodeToString(sum[:8]), Example: words.SingleSpaced(text)})
	}
	return c.byPattern[pattern]
}
