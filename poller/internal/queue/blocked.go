package queue

// blocked remembers from which id on the database holds back the events of each aggregate.
//
// The lanes reload those events when they settle the event that blocks them. But somebody else can
// end that event: a former owner whose handler returns late, or an operator. The next event of the
// aggregate then looks free, and only this record keeps it from overtaking.
type blocked map[Aggregate]int64

// maxBlocked bounds the record to about 6 MB. For further aggregates the sweep finds such events.
const maxBlocked = 100_000

func (b blocked) add(key Aggregate, id int64) {
	if from, known := b[key]; known && id < from || !known && len(b) < maxBlocked {
		b[key] = id
	}
}

// take forgets an aggregate, and returns from where its lane has to read.
func (b blocked) take(key Aggregate) (from int64, known bool) {
	from, known = b[key]
	if known {
		delete(b, key)
	}
	return from, known
}
