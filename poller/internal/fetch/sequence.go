package fetch

import (
	"context"
	"slices"

	"github.com/outbox/outbox/poller/internal/session"
)

// Sequence is the state of the sequence that allocates event ids.
type Sequence struct {
	LastValue int64
	Holders   []string // open transactions that have allocated an id
	Notifying int      // how many of them are waiting to commit a NOTIFY
}

// Sequence reads the sequence's last value, and then the transactions that hold its lock.
func (s *Source) Sequence(ctx context.Context) (sequence Sequence, err error) {
	found, err := session.Query(ctx, s.session, "read the id sequence", s.session.Queries.ReadSequence, s.IDSequence)
	var notifying []string // includes transactions in the server's other databases
	for _, f := range found {
		switch {
		case f.Holder == "":
			sequence.LastValue = f.LastValue
		case f.Notifying:
			notifying = append(notifying, f.Holder)
		default:
			sequence.Holders = append(sequence.Holders, f.Holder)
		}
	}
	for _, tx := range notifying {
		if slices.Contains(sequence.Holders, tx) {
			sequence.Notifying++
		}
	}
	return sequence, err
}

// Transactions maps entries of [Sequence.Holders] to their transaction ids.
func (s *Source) Transactions(ctx context.Context, holders []string) (xids map[string]string, err error) {
	found, err := session.Query(ctx, s.session, "look up transactions", s.session.Queries.TransactionIDs, holders)
	xids = make(map[string]string, len(found))
	for _, f := range found {
		xids[f.Holder] = f.Xid
	}
	return xids, err
}

// Ended returns those of xids that have committed or rolled back.
func (s *Source) Ended(ctx context.Context, xids []string) (ended []string, err error) {
	return session.Query(ctx, s.session, "ask which transactions have ended", s.session.Queries.EndedTransactions, xids)
}
