// Package fetch runs the fetch loop's queries, and converts their results into [queue.Row] values.
// The SQL is in db/queries/events, in the files whose names start with "poller_".
//
// A page is the result of one fetch. It has new rows, from above the reader's cursor, and late
// commits. Those are rows that have appeared in gaps, the id ranges below the cursor that were
// empty before. A lane is the in-memory queue of one aggregate. An owed row, in events.outbox_owed,
// is a retry, dead letter or replay of one subscriber.
package fetch
