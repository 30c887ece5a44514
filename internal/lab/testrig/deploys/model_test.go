package deploys

import (
	"fmt"
	"maps"
	"slices"
)

// model says which subscriber of one group must handle which event. This file has its state and the
// rules for events. model_deploy_test.go and model_move_test.go have the rules for releases, and
// model_action_test.go has those for withdrawals and replays. model_table_test.go has those for
// published_at and retry_count.
type model struct {
	release     release  // the release that took over last
	events      []*event // in the order of their commits
	subscribers map[string]*subscriber
	// closedBefore holds the events that were closed when a name first appeared in a release.
	closedBefore map[string]set[*event]
}

type set[T comparable] map[T]bool

func newModel() *model {
	return &model{subscribers: map[string]*subscriber{}, closedBefore: map[string]set[*event]{}}
}

type event struct {
	id        int64
	eventType eventType
	aggregate string

	defect   defect // what handlers do with it now
	rejected bool   // it was published to become a dead letter
	retried  bool   // an operator has retried those dead letters
	failed   bool   // a call has returned an error
	booked   bool   // a subscriber has handled it
	closed   bool   // it is booked and has its published_at, so new subscribers begin after it
	passed   bool   // a step has waited for its published_at, so no later subscription gets it
	// unrecorded is true if a replica lost its sessions after booking the event. Outbox may then
	// count the delivery as outstanding until it has called the handler again.
	unrecorded bool

	faulty   bool // handlers have been told to fail it
	stranded bool // it has lacked a subscriber, or may have been queued for one that lacks its type
	audited  bool // it was committed after the group had begun its audit

	bookings  int
	reordered bool // a withdrawal has let later events overtake it
	orphaned  bool // it was withdrawn without a subscriber, so nobody gets it
	discarded bool // an operator has discarded a withdrawn delivery
	merged    bool // a merge or move may have counted an earlier booking for another subscriber
	blurred   bool // see [model.blur]
}

func (e *event) String() string {
	return fmt.Sprintf("event %d (%s %s)", e.id, e.eventType, e.aggregate)
}

// defect makes handlers refuse an event. The zero value lets them accept it.
type defect struct {
	rejects bool
	fails   bool
	delays  bool   // the failure asks for a retry in a day
	only    string // the subscriber that fails, or "" for all
}

func (d defect) failsFor(name string) bool { return d.fails && (d.only == "" || d.only == name) }

// duty says whether a subscriber is to handle an event.
type duty int

const (
	mustNot duty = iota
	may
	must
)

// debt is an event that a subscriber has not handled.
type debt struct {
	duty duty
	dead bool // it is a dead letter, which only an operator may revive
	// backlog is true if no deploy has queued the event for the subscriber. Unless a
	// call fails, such an event never becomes a dead letter.
	backlog bool
	first   bool // see [subscriber.holds]
}

// plus combines the debts of two subscribers for one event.
func (d debt) plus(other debt) debt {
	dead := d.dead && other.duty == mustNot || other.dead && d.duty == mustNot || d.dead && other.dead
	return debt{duty: max(d.duty, other.duty), dead: dead, first: d.first || other.first}
}

type subscriber struct {
	name       string
	aliases    set[string] // the names that declarations link it to
	registered bool        // false if only a standby has had it, or if it has given everything away
	running    bool        // the release that took over last has it
	paused     bool
	halted     bool                      // paused since before the takeover, so no call is in flight
	hadStandby bool                      // a standby has asked for a type that it lacked
	types      set[eventType]            // its registered types
	waits      map[eventType]debt        // what it owes for a new event of another type
	continues  map[eventType]set[string] // whose work on each type the author has handed to it
	leftover   set[eventType]            // see keepPatterns
	tail       set[eventType]            // the types that it has had since its first start, without a move
	debts      map[*event]debt
	withdrawn  map[*event]*withdrawal
	repeats    map[*event]repeat
	handled    set[*event]
	barred     set[*event] // no replay or resend by filter may repeat them
	tooOld     set[*event] // the events from before its first start
}

func (s *subscriber) runs(t eventType) bool { return s.running && s.types[t] }

// subscriber returns the subscriber of that name, which it creates if necessary.
func (m *model) subscriber(name string) *subscriber {
	if m.subscribers[name] == nil {
		m.subscribers[name] = &subscriber{
			name:      name,
			aliases:   set[string]{},
			types:     set[eventType]{},
			waits:     map[eventType]debt{},
			continues: map[eventType]set[string]{},
			leftover:  set[eventType]{},
			tail:      set[eventType]{},
			debts:     map[*event]debt{},
			withdrawn: map[*event]*withdrawal{},
			repeats:   map[*event]repeat{},
			handled:   set[*event]{},
			barred:    set[*event]{},
			tooOld:    maps.Clone(m.closedBefore[name]),
		}
	}
	return m.subscribers[name]
}

// all returns the subscribers, sorted by name.
func (m *model) all() (list []*subscriber) {
	for _, name := range slices.Sorted(maps.Keys(m.subscribers)) {
		list = append(list, m.subscribers[name])
	}
	return list
}

func (m *model) eventsOf(t eventType) []*event {
	return slices.DeleteFunc(slices.Clone(m.events), func(e *event) bool { return e.eventType != t })
}

func (m *model) commit(e *event) {
	m.events = append(m.events, e)
	for _, s := range m.subscribers {
		s.debts[e] = s.waits[e.eventType]
		if s.leftover[e.eventType] {
			s.debts[e] = s.debts[e].plus(debt{duty: may})
		}
		if s.types[e.eventType] {
			s.debts[e] = debt{duty: must, backlog: s.running, first: true}
		}
		e.stranded = e.stranded || len(s.repeats) > 0 // A replay goes on with new events.
	}
}

// book judges and records that a subscriber of a replica has handled e.
func (m *model) book(e *event, name string, by *replica) error {
	s := m.subscriber(name)
	r := by.release
	if r.subscribesLike(m.release) {
		judged, err := m.bookAfterAction(s, e, by)
		if judged {
			return err
		}
	}
	switch {
	case s.handled[e]:
		return fmt.Errorf("%w: %s by %s", errTwice, e, name)
	case !r.subscribesLike(m.release):
		return fmt.Errorf("%w: %s by %s of %q, want only bookings of %q", errUnfenced, e, name, r, m.release)
	case s.debts[e].duty == mustNot && !e.blurred:
		return fmt.Errorf("%w: %s by %s", errNotOwed, e, name)
	case s.halted:
		return fmt.Errorf("%w: %s by %s", errPaused, e, name)
	case s.debts[e].dead && !e.retried:
		return fmt.Errorf("%w: %s by %s", errRevived, e, name)
	}
	for _, earlier := range m.events[:slices.Index(m.events, e)] {
		ordered := earlier.aggregate == e.aggregate && earlier.eventType == e.eventType && earlier.id < e.id
		ordered = ordered && !earlier.reordered
		if ordered && s.debts[earlier].duty == must && !earlier.rejected && !e.rejected {
			return fmt.Errorf("%w: %s by %s, want the aggregate's earlier %s first", errOrder, e, name, earlier)
		}
	}
	m.requireTail(s, e)
	s.noteBooking(e)
	return nil
}

func (s *subscriber) noteBooking(e *event) {
	delete(s.debts, e)
	s.handled[e] = true
	e.booked = true
	e.bookings++
}

// reaches reports whether nothing keeps a worker from calling s with e.
func (m *model) reaches(s *subscriber, e *event) bool {
	blocked := slices.ContainsFunc(m.events, func(earlier *event) bool {
		isOwed := s.debts[earlier].duty != mustNot || s.repeats[earlier].times > 0 || earlier.blurred
		fails := earlier.defect.failsFor(s.name) && s.runs(earlier.eventType) && isOwed
		return fails && earlier.aggregate == e.aggregate && earlier.id < e.id
	})
	return s.runs(e.eventType) && !s.paused && !blocked
}

// due returns the subscribers that a worker must call with e, without any further step.
func (m *model) due(e *event) []*subscriber {
	return slices.DeleteFunc(m.all(), func(s *subscriber) bool { return s.debts[e].duty != must || !m.reaches(s, e) })
}

// archive judges and records that the archive or a discard has deleted e. No subscriber may
// lack it, even one that is missing, has dropped its type, or exists only in a standby.
func (m *model) archive(e *event) error {
	for _, s := range m.all() {
		if s.debts[e].duty == must {
			return fmt.Errorf("%w: %s, which %s lacks", errArchived, e, s.name)
		}
		if w := s.withdrawn[e]; w != nil && !w.discarded && s.runs(e.eventType) {
			return fmt.Errorf("%w: %s, which is a withdrawn dead letter of %s", errArchived, e, s.name)
		}
		delete(s.debts, e)
		delete(s.withdrawn, e)
		delete(s.repeats, e)
	}
	m.events = slices.DeleteFunc(m.events, func(other *event) bool { return other == e })
	return nil
}
