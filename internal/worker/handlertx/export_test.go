package handlertx

import "github.com/outbox/outbox/dispatch"

// Sharer returns what the dispatcher calls for the first subscription's shared transactions.
func (s *Subscribers) Sharer() dispatch.TxSharer { return s.admissions[0] }
