package inspect_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/worker/sampler"
)

// modelEvent is the model's record of an event that the test has inserted.
type modelEvent struct {
	id        int64
	aggregate byte
	eventType string
	age       time.Duration
	row       states.State            // the state in events.outbox
	marked    map[string]bool         // the subscribers that have marked the event
	owed      map[string]states.State // the state in events.outbox_owed, by subscriber
	onward    map[string]bool         // whether that owed row also covers later events
}

// modelSubscribers are two row readers, and a subscriber of a named group that wants only the event
// type Paid.
var modelSubscribers = []string{"crm", "mail", "ship/label"}

// model is a simple in-memory version of the rules for event states. The tests compare the
// package's results with it.
type model []modelEvent

// seedModel fills db with random combinations of row states, marks and owed rows, and returns the
// matching model.
func seedModel(t *testing.T, db *pgtest.DB) (m model) {
	t.Helper()
	fixture.AddSubscribers(t, db, modelSubscribers...)
	sql := "UPDATE events.outbox_subscriber SET patterns = '{Pai%}' WHERE group_name = 'ship';"
	random := rand.New(rand.NewPCG(1, 2))
	rows := map[states.State]string{
		states.Pending:   "retry_count = 0",
		states.Retrying:  fixture.IsRetrying,
		states.Dead:      fixture.IsDead,
		states.Published: fixture.IsPublished,
	}
	owed := map[states.State]string{states.Waiting: fixture.OwedWaiting, states.Retrying: fixture.OwedRetrying, states.Dead: fixture.OwedDead}
	marked := make(map[string][]int64)

	for i := range 600 {
		e := modelEvent{
			id:        int64(1000 + i + i/7 + i/200*600_000),
			aggregate: byte(random.IntN(80)),
			eventType: []string{"Placed", "Paid"}[random.IntN(2)],
			age:       time.Duration(i%7)*time.Hour + time.Minute,
			row:       []states.State{states.Pending, states.Published}[random.IntN(2)],
			marked:    map[string]bool{},
			owed:      map[string]states.State{},
			onward:    map[string]bool{},
		}
		failed := random.IntN(12) == 0
		if failed {
			e.row = []states.State{states.Retrying, states.Dead}[random.IntN(2)]
		}
		sql += fmt.Sprintf(`INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, occurred_at)
				VALUES (%d, 'order', '%s', '%s', '{}', now() - interval '%.0f s'); UPDATE events.outbox SET %s WHERE id = %[1]d;`,
			e.id, uuid.UUID{e.aggregate}, e.eventType, e.age.Seconds(), rows[e.row])
		for _, name := range modelSubscribers {
			if failed && name != "ship/label" || random.IntN(2) == 0 {
				continue
			}
			e.marked[name] = true
			marked[name] = append(marked[name], e.id)
			if random.IntN(6) == 0 {
				e.owed[name] = []states.State{states.Waiting, states.Retrying, states.Dead}[random.IntN(3)]
				e.onward[name] = e.owed[name] != states.Dead && random.IntN(2) == 0
				sql += fmt.Sprintf("INSERT INTO events.outbox_owed VALUES (%d, '%s', 'order', '%s', %t, %s);", e.id, name, uuid.UUID{e.aggregate}, e.onward[name], owed[e.owed[name]])
			}
		}
		m = append(m, e)
	}

	db.Exec(t, sql)
	for name, ids := range marked {
		fixture.SetBits(t, db, name, "id = ANY ($2)", ids)
	}
	return m
}

// modelDelivery is an outstanding delivery, according to the model.
type modelDelivery struct {
	state     states.State
	lastError string
	part      states.Part
}

// delivery returns the expected delivery of e to the named subscriber, and whether it is
// outstanding. The empty name stands for the event as a whole.
func (m model) delivery(e modelEvent, name string) (d modelDelivery, outstanding bool) {
	var first states.State
	var onward, rowFailed bool
	for _, earlier := range m {
		if earlier.aggregate == e.aggregate && earlier.id < e.id {
			onward = onward || earlier.onward[name]
			rowFailed = rowFailed || earlier.row == states.Retrying
			if earlier.owed[name] != states.Dead {
				first = cmp.Or(first, earlier.owed[name])
			}
		}
	}

	named := name == "ship/label"
	texts := map[states.State]string{states.Retrying: "timeout", states.Dead: "connection refused"}
	d = modelDelivery{cmp.Or(e.owed[name], states.Waiting), texts[e.owed[name]], states.Part{Event: e.id, Subscriber: name}}
	switch unread := !e.marked[name] && (named || e.row != states.Published); {
	case e.owed[name] != "":
	case named && e.eventType != "Paid", !unread && !onward:
		return d, false
	case unread && !named && e.row != states.Pending:
		d = modelDelivery{e.row, strings.Replace(texts[e.row], "timeout", "no route", 1), states.Part{Event: e.id}}
	case unread && !named && rowFailed:
		d.state = states.Held
	}
	if d.state == states.Waiting && first == states.Retrying {
		d.state = states.Held
	}
	return d, true
}

// deliveries returns the outstanding deliveries of e to subscriber, and their worst state. The
// empty name selects all subscribers.
func (m model) deliveries(e modelEvent, subscriber string) (all []modelDelivery, worst states.State) {
	for _, name := range modelSubscribers {
		if d, outstanding := m.delivery(e, name); outstanding && (subscriber == "" || subscriber == name) {
			all = append(all, d)
		}
	}
	if d, outstanding := m.delivery(e, ""); outstanding && subscriber == "" && len(all) == 0 {
		all = append(all, d)
	}
	for _, state := range []states.State{states.Dead, states.Retrying, states.Held, states.Waiting} {
		if slices.ContainsFunc(all, func(d modelDelivery) bool { return d.state == state }) {
			return all, state
		}
	}
	return nil, states.Published
}

// matching returns the events and parts that f is expected to select.
func (m model) matching(f inspect.Filter) (ids []int64, parts []states.Part) {
	for _, e := range m {
		if f.AggregateType == "none" ||
			f.AggregateID.Valid && f.AggregateID.UUID != (uuid.UUID{e.aggregate}) || f.EventType != "" && f.EventType != e.eventType ||
			e.age < f.OlderThan || f.NewerThan > 0 && e.age > f.NewerThan {
			continue
		}
		deliveries, worst := m.deliveries(e, f.Subscriber)
		found := f.ErrorContains == "" && f.Subscriber == "" && (f.State == states.All || f.State == states.Published && e.row == states.Published)
		for _, d := range deliveries {
			matchesState := map[states.State]bool{"": true, states.All: true, states.Unpublished: true, d.state: true}
			matchesState[states.Pending] = worst == states.Waiting
			matchesState[states.Held] = worst == states.Held
			if matchesState[f.State] && strings.Contains(d.lastError, strings.ToLower(f.ErrorContains)) {
				found = true
				parts = append(parts, d.part)
			}
		}
		if found {
			ids = append(ids, e.id)
		}
	}
	return ids, slices.Compact(parts)
}

// Status, metrics, lists and single events agree with the model, and so with each other.
func TestOneTruth(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	m := seedModel(t, db)
	count := func(state states.State, subscriber string) int64 {
		ids, parts := m.matching(inspect.Filter{State: state, Subscriber: subscriber})
		if state == states.Retrying || state == states.Dead {
			return int64(len(parts))
		}
		return int64(len(ids))
	}

	o := fixture.ReadOverview(t, db)
	for _, state := range []states.State{states.Pending, states.Held, states.Retrying, states.Dead} {
		if want := count(state, ""); want == 0 || o.Number(state) != (states.Number{N: want}) {
			t.Errorf("%s %s, want %d", o.Number(state), state, want)
		}
	}
	for _, s := range o.Subscribers {
		waiting := count(states.Pending, s.Name) + count(states.Held, s.Name)
		failing := count(states.Retrying, s.Name)
		dead := count(states.Dead, s.Name)
		if got, want := []int64{s.Waiting, s.Failing, s.Dead, s.Lacks.N}, []int64{waiting, failing, dead, waiting + failing}; !slices.Equal(got, want) {
			t.Errorf("%s: %v, want %v", s.Name, got, want)
		}
	}

	err := pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
		b, err := sampler.Count(t.Context(), tx, "ship")
		if s := o.Groups[1].Subscribers[0]; b.Pending != s.Waiting || b.Retrying != s.Failing ||
			b.Dead != s.Dead || len(b.Subscribers) != 1 || len(b.Groups) != 2 {
			t.Errorf("of one group: %+v", b)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	ids, _ := m.matching(inspect.Filter{State: states.All})
	events, err := inspect.Read(t.Context(), db.Pool, ids)
	if err != nil || len(events) != len(m) {
		t.Fatal(len(events), err)
	}
	waiting := 0
	for i, e := range events {
		if _, want := m.deliveries(m[i], ""); e.State != want && (e.State != states.Pending || want != states.Waiting) {
			t.Errorf("%+v, want %s", e, want)
		}
		if e.State == states.Waiting {
			waiting++
		}
	}
	n, whole, err := inspect.Count(t.Context(), db.Pool, inspect.Filter{State: states.Waiting}, len(m))
	if n != waiting || !whole || err != nil {
		t.Errorf("%d waiting, want %d: %v", n, waiting, err)
	}
}

func TestList(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	m := seedModel(t, db)
	rapid.Check(t, func(rt *rapid.T) {
		f := inspect.Filter{State: rapid.SampledFrom([]states.State{"", states.Pending, states.Held, states.Retrying, states.Dead, states.Published, states.All, states.Unpublished}).Draw(rt, "state")}
		for range rapid.IntRange(0, 2).Draw(rt, "conditions") {
			switch rapid.IntRange(0, 5).Draw(rt, "condition") {
			case 0:
				f.ErrorContains = rapid.SampledFrom([]string{"TIMEOUT", "%", "n_r", "refused", "out"}).Draw(rt, "error")
			case 1:
				f.EventType = rapid.SampledFrom([]string{"Placed", "Paid", "none"}).Draw(rt, "event type")
			case 2:
				f.AggregateID = uuid.NullUUID{UUID: uuid.UUID{rapid.ByteRange(0, 80).Draw(rt, "aggregate")}, Valid: true}
			case 3:
				f.AggregateType = rapid.SampledFrom([]string{"order", "none"}).Draw(rt, "aggregate type")
			case 4:
				f.OlderThan = 2 * time.Hour
			case 5:
				f.NewerThan = 5 * time.Hour
			}
		}
		if f.State != states.Published {
			f.Subscriber = rapid.SampledFrom(append([]string{"", ""}, modelSubscribers...)).Draw(rt, "subscriber")
		}

		want, parts := m.matching(f)
		if f.State == states.Retrying || f.State == states.Dead {
			if found, err := inspect.Find(t.Context(), db.Pool, f); err != nil || !slices.Equal(found, parts) {
				rt.Fatalf("%v: found %v, want %v", err, found, parts)
			}
		}

		p := states.Page{Limit: 1 + len(want)/rapid.IntRange(1, 3).Draw(rt, "pages"), Newest: rapid.Bool().Draw(rt, "newest")}
		if p.Newest {
			slices.Reverse(want)
		}
		var got []int64
		for {
			list, err := inspect.List(t.Context(), db.Pool, f, p)
			if err != nil {
				rt.Fatal(err)
			}
			for _, e := range list.Events {
				got = append(got, e.ID)
			}
			p.After = list.Next
			if p.After == nil {
				break
			}
		}
		if !slices.Equal(got, want) {
			rt.Fatalf("pages have %v, want %v", got, want)
		}
	})

	t.Run("rejects invalid filters and pages", func(t *testing.T) {
		t.Parallel()
		for name, try := range map[string]func() error{
			"state": func() error {
				_, err := inspect.List(t.Context(), db.Pool, inspect.Filter{State: "lost"}, states.Page{Limit: 1})
				return err
			},
			"age":                         func() error { return inspect.Filter{OlderThan: -1}.Validate() },
			"published with a subscriber": func() error { return inspect.Filter{State: states.Published, Subscriber: "mail"}.Validate() },
			"empty time range":            func() error { return inspect.Filter{OlderThan: 2, NewerThan: 2}.Validate() },
			"invalid UTF-8":               func() error { return inspect.Filter{EventType: "\xff"}.Validate() },
			"negative age in Find":        func() error { _, err := inspect.Find(t.Context(), db.Pool, inspect.Filter{NewerThan: -1}); return err },
			"page": func() error {
				_, err := inspect.List(t.Context(), db.Pool, inspect.Filter{}, states.Page{})
				return err
			},
		} {
			if try() == nil {
				t.Errorf("%s: accepted, want an error", name)
			}
		}
	})
}
