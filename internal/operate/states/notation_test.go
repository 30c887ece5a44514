package states

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/operate/aggregate"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/schema"
)

// outbox describes the content of a database. Semicolons separate its subscribers and its events,
// which are listed in ascending order.
//
// A subscriber begins with its name: "shop/mail" is in the group shop, and "mail" is in the unnamed
// group, where it is a row reader unless it has a `since`. These words can follow:
//
//	wants=Paid       It subscribes only to this type, instead of all types.
//	served           A running worker serves it.
//	missing          Its group has started without it.
//	since=-1h        It asks for the events that were published since then.
//	unread={[3,5]}   It has this checkpoint.
//
// An event begins with its id, or with a range such as 1..5. These words can follow:
//
//	type=Paid        Its type, instead of Placed.
//	of=user/2        Its aggregate, instead of order/1.
//	occurred=-1h     When it occurred, instead of now.
//	published        published_at is now. "published=-1h" gives another time.
//	retrying         Its own row has the error "Timeout", and a retry in an hour.
//	due              The same, with a retry now.
//	dead             Its own row is a dead letter, with the error "Refused".
//	mail:marked      The subscriber mail has marked it. All words with a colon imply this.
//	mail:retrying    The failure is in an owed row. Likewise mail:due and mail:dead.
//	mail:resent      It has an owed row that has not failed.
//	mail:replayed    It has an onward row.
type outbox string

// now is the time to which the examples refer.
var now = time.Date(2020, time.March, 1, 12, 0, 0, 0, time.UTC)

var infinity = pgtype.Timestamptz{InfinityModifier: pgtype.Infinity, Valid: true}

// retryColumns has the values that a word stands for, in events.outbox and in an owed row.
var retryColumns = map[string]eventsdb.OwedOfRow{
	"resent":   {NextRetryAt: fromNow("0s")},
	"replayed": {NextRetryAt: fromNow("0s")},
	"due":      {NextRetryAt: fromNow("0s"), RetryCount: 2, LastError: new("Timeout")},
	"retrying": {NextRetryAt: fromNow("1h"), RetryCount: 2, LastError: new("Timeout")},
	"dead":     {NextRetryAt: infinity, RetryCount: schema.DeadRetryCount, LastError: new("Refused")},
}

type exampleSubscriber struct {
	Member
	pattern, unread string
}

// exampleEvents are equal events with the ids from ID to lastID.
type exampleEvents struct {
	eventsdb.EventsByIDRow
	lastID   int64
	progress map[string]string // the word after the colon, by subscriber
}

func (o outbox) parse() (subscribers []exampleSubscriber, events []exampleEvents) {
	for entry := range strings.SplitSeq(string(o), ";") {
		words := strings.Fields(entry)
		switch {
		case len(words) == 0:
		case strings.ContainsAny(words[0], "0123456789"):
			events = append(events, parseEvents(words[0], words[1:]))
		default:
			subscribers = append(subscribers, parseSubscriber(words[0], words[1:]))
		}
	}
	return subscribers, events
}

func parseSubscriber(name string, words []string) exampleSubscriber {
	s := exampleSubscriber{pattern: "%", unread: "{(,)}"}
	s.KnownSubscribersRow = eventsdb.KnownSubscribersRow{Name: name, Registered: true, Since: infinity}
	if group, _, named := strings.Cut(name, "/"); named {
		s.GroupName = group
		s.Since.InfinityModifier = pgtype.NegativeInfinity
	}
	for _, word := range words {
		switch key, value, _ := strings.Cut(word, "="); key {
		case "wants":
			s.pattern = value
		case "served":
			s.Served = true
		case "missing":
			s.Missing = true
		case "since":
			s.Since = fromNow(value)
		case "unread":
			s.unread = value
		default:
			panic("unknown word for a subscriber: " + word)
		}
	}
	return s
}

func parseEvents(ids string, words []string) exampleEvents {
	first, last, _ := strings.Cut(ids, "..")
	e := exampleEvents{lastID: parseID(cmp.Or(last, first)), progress: make(map[string]string)}
	e.ID = parseID(first)
	for _, word := range slices.Concat([]string{"type=Placed", "of=order/1", "occurred=0s"}, words) {
		switch key, value, _ := strings.Cut(word, "="); key {
		case "type":
			e.EventType = value
		case "of":
			aggregateType, number, _ := strings.Cut(value, "/")
			e.AggregateType = aggregateType
			e.AggregateID = uuid.UUID{byte(parseID(number))}
		case "occurred":
			e.OccurredAt = fromNow(value)
		case "published":
			e.PublishedAt = fromNow(cmp.Or(value, "0s"))
		case "retrying", "due", "dead":
			e.RetryCount = retryColumns[key].RetryCount
			e.LastError = retryColumns[key].LastError
			e.NextRetryAt = retryColumns[key].NextRetryAt
		default:
			subscriber, progress, _ := strings.Cut(word, ":")
			if _, owed := retryColumns[progress]; !owed && progress != "marked" {
				panic("unknown word for an event: " + word)
			}
			e.progress[subscriber] = progress
		}
	}
	return e
}

func parseID(text string) int64 {
	id, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		panic(err)
	}
	return id
}

// fromNow parses a duration such as "-1h", or "infinity".
func fromNow(text string) pgtype.Timestamptz {
	if text == "infinity" {
		return infinity
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		panic(err)
	}
	return pgtype.Timestamptz{Time: now.Add(d), Valid: true}
}

// roster returns the roster without a database.
func (o outbox) roster() *Roster {
	subscribers, events := o.parse()
	r := &Roster{}
	for _, s := range subscribers {
		r.Members = append(r.Members, &s.Member)
	}
	for _, e := range events {
		for name := range e.progress {
			if !slices.ContainsFunc(r.Members, func(m *Member) bool { return m.Name == name }) {
				r.Members = append(r.Members, &Member{KnownSubscribersRow: eventsdb.KnownSubscribersRow{Name: name, Since: infinity}})
			}
		}
	}
	slices.SortFunc(r.Members, func(a, b *Member) int { return cmp.Compare(a.Name, b.Name) })
	return r
}

// derive returns the state of each event without a database. It takes only the first id of a range.
func (o outbox) derive() (all []*Derived) {
	subscribers, events := o.parse()
	inputs := newStateInputs()
	for _, e := range slices.Backward(events) {
		e.prependTo(inputs)
		for _, s := range subscribers {
			if s.pattern == "%" || s.pattern == e.EventType {
				inputs.wanted[bySubscriber[string]{s.Name, e.EventType}] = true
			}
		}
	}
	for _, e := range events {
		all = append(all, o.roster().deriveState(&e.EventsByIDRow, inputs))
	}
	return all
}

func (o outbox) deriveLast() *Derived {
	all := o.derive()
	return all[len(all)-1]
}

// prependTo adds the rows that the queries would return for e. Later events must be added first.
func (e exampleEvents) prependTo(inputs *stateInputs) {
	ref := aggregate.Ref{Type: e.AggregateType, ID: e.AggregateID}
	if !e.PublishedAt.Valid && e.NextRetryAt.Valid && e.NextRetryAt != infinity {
		inputs.firstInRetry[ref] = e.ID
	}
	for name, progress := range e.progress {
		block := bySubscriber[int64]{name, e.ID >> idrange.BlockBits}
		inputs.marks[block] = withMark(inputs.marks[block], e.ID)
		row, owed := retryColumns[progress]
		if owed {
			inputs.owed[Part{e.ID, name}] = row
		}
		if !owed || progress == "dead" {
			continue
		}
		key := bySubscriber[aggregate.Ref]{name, ref}
		lacksAfter := cmp.Or(inputs.firstOwed[key].LacksAfter, math.MaxInt64)
		if progress == "replayed" {
			lacksAfter = e.ID
		}
		inputs.firstOwed[key] = eventsdb.FirstOwedInRow{OutboxID: e.ID, Failed: row.LastError != nil, LacksAfter: lacksAfter}
	}
}

func withMark(b bitmap, id int64) bitmap {
	if b == nil {
		b = make(bitmap, 128)
	}
	b[(id&1023)/8] |= 0x80 >> (id & 7)
	return b
}
