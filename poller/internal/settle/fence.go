package settle

import "github.com/outbox/outbox/poller/internal/queue"

// registrationOf returns the fencing token under which the events of batch were fetched. If they
// differ in that, it returns 0, which the database refuses.
func registrationOf(batch []queue.Outcome) int64 {
	registration := batch[0].Row.Origin.Registration
	for _, o := range batch {
		if o.Row.Origin.Registration != registration {
			return 0
		}
	}
	return registration
}

// fenced returns the settlements of a batch whose registration has ended. Another version of the
// service may have reassigned its events, so the outcomes are dropped, as if this worker had
// crashed.
func fenced(batch []queue.Outcome) []queue.Settlement {
	list := make([]queue.Settlement, len(batch))
	for i, o := range batch {
		list[i] = queue.Settlement{Outcome: o, Fenced: true}
	}
	return list
}
