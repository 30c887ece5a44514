package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
)

// checkpointsVersion is the first schema version that has checkpoints.
const checkpointsVersion = 21

// readCheckpoints loads the checkpoint of each subscriber. A checkpoint lists the id ranges that
// can still contain events which the subscriber has not processed.
//
// Scans for such events skip all other ids. Without checkpoints they would cover the whole history,
// and each id of a rolled-back transaction would cost an index lookup.
func (r *roster) readCheckpoints(ctx context.Context) error {
	version, err := r.q.SchemaVersion(ctx)
	if err != nil || version < checkpointsVersion {
		return err
	}
	rows, err := r.q.CheckpointRanges(ctx)
	if err != nil {
		return fmt.Errorf("read the checkpoints: %w", err)
	}

	ranges := make(map[string][]span)
	for _, row := range rows {
		ranges[row.Name] = append(ranges[row.Name], span{first: row.FirstID, last: row.LastID})
	}
	for _, m := range r.members {
		m.checkpoint = ranges[m.Name]
	}
	return nil
}

// checkpointRanges returns the union of the checkpoints of the scan's subscribers, in scan order.
// It returns all ids if one of the subscribers has no usable checkpoint.
func (r *roster) checkpointRanges(scan markScan, descending bool) []span {
	var all []span
	for _, name := range scan.subscribers {
		m := r.member(name)
		if m.checkpoint == nil || m.isFormer() {
			return []span{allIDs}
		}
		all = append(all, m.checkpoint...)
	}

	slices.SortFunc(all, func(a, b span) int { return cmp.Compare(a.first, b.first) })
	var merged []span
	for _, s := range all {
		last := len(merged) - 1
		if last >= 0 && s.first <= merged[last].last {
			merged[last].last = max(merged[last].last, s.last)
			continue
		}
		merged = append(merged, s)
	}
	return inScanOrder(span{descending: descending}, merged)
}

// intersect returns the parts of s that lie inside ranges.
func (s span) intersect(ranges []span) (parts []span) {
	for _, r := range ranges {
		part := span{max(s.first, r.first), min(s.last, r.last), s.descending}
		if !part.empty() {
			parts = append(parts, part)
		}
	}
	return parts
}
