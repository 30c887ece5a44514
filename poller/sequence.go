package poller

import (
	"context"
	"slices"
	"time"
)

const (
	// readPause is the least time between two readings of the sequence while events come often.
	readPause = 20 * time.Millisecond
	// readPauseBusy is that time under load, while all gaps are soon filled.
	readPauseBusy = 250 * time.Millisecond
)

// wantsReading reports whether to read the sequence, which costs the server more than a fetch.
//
// Under load there is nearly always a gap, and its commit fills it at once. Only a gap that lasts,
// such as that of a rollback, needs the watermark soon. While announcements come often, a reading
// tells whether publishers wait for one another, also if no cursor has a use for it.
func (o *owner) wantsReading(party []*reader, now time.Time) bool {
	rested := now.Sub(o.read) >= readPause
	wanted := slices.ContainsFunc(party, func(r *reader) bool { return r.cursor.WantsReading() })
	if !o.pace.Open {
		return wanted || o.pace.Frequent && rested
	}
	lasts := slices.ContainsFunc(party, func(r *reader) bool { return r.cursor.GapLasts() })
	return wanted && (lasts && rested || now.Sub(o.read) >= readPauseBusy)
}

// readSequence takes the watermarks on. It may also find that the sequence was set back. New events
// are below the cursors then, so everything is read again.
func (o *owner) readSequence(ctx context.Context, party []*reader) error {
	q, err := o.source.Sequence(ctx)
	if err != nil {
		return err
	}
	o.read = time.Now()
	o.pace.Waiting(o.read, q.Notifying)
	for _, r := range o.readers {
		if !r.cursor.WantsReading() && !slices.Contains(party, r) {
			continue
		}
		above := !o.warned && r.cursor.Above(q.LastValue)
		if above {
			o.warned = true
			o.log.Warn().Int64("event_id", r.cursor.At()).Int64("sequence", q.LastValue).
				Msg("ids_above_sequence: each fetch reads them anew; see \"Ids above the sequence\" in docs/operations.md")
		}
		setBack := r.cursor.Sequence(q.LastValue, q.Holders)
		r.behind = r.behind || setBack
		if above || setBack {
			err := o.source.ForgetCheckpoints(ctx, q.LastValue)
			if err != nil {
				return err
			}
		}
		if slow := r.cursor.Slow(); len(slow) > 0 {
			xids, err := o.source.Transactions(ctx, slow)
			if err != nil {
				return err
			}
			r.cursor.SetApart(xids)
		}
	}
	return nil
}
