package fetch

import (
	"context"
	"slices"
)

// Sequence is what a reading of the id sequence returns.
type Sequence struct {
	LastValue int64
	Holders   []string // transactions that have drawn an id and not ended
	Notifying int      // of them, those that wait to announce what they commit
}

// Sequence reads the id sequence.
func (s *Source) Sequence(ctx context.Context) (q Sequence, err error) {
	err = s.on.Ask(ctx, "read the id sequence", func(ctx context.Context) error {
		found, err := s.on.Queries.ReadSequence(ctx, s.IDSequence)
		var notifying []string // of any database of the server
		for _, f := range found {
			switch {
			case f.Holder == "":
				q.LastValue = f.LastValue
			case f.Notifying:
				notifying = append(notifying, f.Holder)
			default:
				q.Holders = append(q.Holders, f.Holder)
			}
		}
		for _, tx := range notifying {
			if slices.Contains(q.Holders, tx) {
				q.Notifying++
			}
		}
		return err
	})
	return q, err
}

func (s *Source) Transactions(ctx context.Context, holders []string) (xids map[string]string, err error) {
	err = s.on.Ask(ctx, "look up transactions", func(ctx context.Context) error {
		found, err := s.on.Queries.TransactionIDs(ctx, holders)
		xids = make(map[string]string, len(found))
		for _, f := range found {
			xids[f.Holder] = f.Xid
		}
		return err
	})
	return xids, err
}

func (s *Source) Ended(ctx context.Context, xids []string) (ended []string, err error) {
	err = s.on.Ask(ctx, "ask which transactions have ended", func(ctx context.Context) (err error) {
		ended, err = s.on.Queries.EndedTransactions(ctx, xids)
		return err
	})
	return ended, err
}
