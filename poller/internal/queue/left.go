package queue

import "github.com/outbox/outbox/poller/internal/partition"

// flight has the events that are fetched and not yet settled.
type flight struct {
	inFlight map[int64]*Row
	bytes    int                    // their size
	parts    [partition.Count]int32 // how many, by partition
}

func (f *flight) flies(id int64) bool {
	_, flies := f.inFlight[id]
	return flies
}

func (f *flight) begin(r *Row) {
	f.inFlight[r.ID] = r
	f.bytes += r.size()
	f.parts[partition.Of(r.Aggregate.ID)]++
}

// end forgets a row, and reports whether it was in flight.
func (f *flight) end(r *Row) bool {
	flew := f.flies(r.ID)
	if flew {
		delete(f.inFlight, r.ID)
		f.bytes -= r.size()
		f.parts[partition.Of(r.Aggregate.ID)]--
	}
	return flew
}

// idle returns those of the partitions that have nothing in flight.
func (f *flight) idle(of partition.Set) (idle partition.Set) {
	for n, flying := range f.parts {
		if flying == 0 && of.Has(n) {
			idle |= 1 << n
		}
	}
	return idle
}

// left is what the memory of an aggregate has left in the database.
type left struct {
	key       Aggregate
	partition int
	more      mark
	reload    bool // among the reloads
}

func newLeft(key Aggregate) left { return left{key: key, partition: partition.Of(key.ID)} }

// mark is the range in which events were passed over, if any were. Not two numbers alone, since
// somebody may have chosen any as an id.
type mark struct {
	id, last int64
	there    bool
}

func (m *mark) add(id, last int64) {
	if m.there {
		id = min(id, m.id)
		last = max(last, m.last)
	}
	*m = mark{id, last, true}
}

// addAfter adds what follows an id, up to another.
func (m *mark) addAfter(id, last int64) {
	if id < last {
		m.add(id+1, last)
	}
}

// before reports whether something was passed over that comes before an event with the id, or is
// it.
func (m mark) before(id int64) bool { return m.there && m.id <= id }

// has reports whether an event with the id is left to the database.
func (m mark) has(id int64) bool { return m.before(id) && id <= m.last }

// reloads are the aggregates that are to read what they have left.
type reloads map[*left]struct{}

func (rs reloads) set(l *left, reload bool) {
	if reload == l.reload {
		return
	}
	l.reload = reload
	if reload {
		rs[l] = struct{}{}
	} else {
		delete(rs, l)
	}
}

// take returns up to n requests. What is passed over from now on is not part of them.
func (rs reloads) take(n int) (list []Reload) {
	for l := range rs {
		if len(list) >= n {
			break
		}
		list = append(list, Reload{Key: l.key, From: l.more.id, to: l.more.last})
		l.more = mark{}
		rs.set(l, false)
	}
	return list
}

// Reload is a request for the lowest events of an aggregate in a range of ids. The answer may have
// some from behind it.
type Reload struct {
	Key      Aggregate
	From, to int64
}
