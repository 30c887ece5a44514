// Package settle writes outcomes: as bits and owed rows, or to the columns of events.outbox for a
// lone subscriber. It also sets published_at once all subscribers have their bits.
package settle
