package poller

// flight has the events that are fetched and not yet settled.
type flight struct {
	inFlight map[int64]*row
	bytes    int               // their size
	parts    [Partitions]int32 // how many, by partition
}

func (f *flight) flies(id int64) bool {
	_, flies := f.inFlight[id]
	return flies
}

func (f *flight) begin(r *row) {
	f.inFlight[r.id] = r
	f.bytes += r.size()
	f.parts[partitionOf(r.aggregate.ID)]++
}

// end forgets a row, and reports whether it was in flight.
func (f *flight) end(r *row) bool {
	flew := f.flies(r.id)
	if flew {
		delete(f.inFlight, r.id)
		f.bytes -= r.size()
		f.parts[partitionOf(r.aggregate.ID)]--
	}
	return flew
}

// idle returns those of the partitions that have nothing in flight.
func (f *flight) idle(of partitions) (idle partitions) {
	for n, flying := range f.parts {
		if flying == 0 && of.has(n) {
			idle |= 1 << n
		}
	}
	return idle
}

// left is what the memory of an aggregate has left in the database.
type left struct {
	key       aggregate
	partition int
	more      mark
	reload    bool // among the reloads
}

func newLeft(key aggregate) left { return left{key: key, partition: partitionOf(key.ID)} }

// mark is the range in which events were passed over, if any were. Not two numbers alone, since
// somebody may have chosen any as an id.
type mark struct {
	id, last int64
	there    bool
}

func (m *mark) add(id, last int64) {
	if m.there {
		id, last = min(id, m.id), max(last, m.last)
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
func (rs reloads) take(n int) (list []reload) {
	for l := range rs {
		if len(list) >= n {
			break
		}
		list = append(list, reload{key: l.key, from: l.more.id, to: l.more.last})
		l.more = mark{}
		rs.set(l, false)
	}
	return list
}

// reload is a request for the lowest events of an aggregate in a range of ids. The answer may have
// some from behind it.
type reload struct {
	key      aggregate
	from, to int64
}
