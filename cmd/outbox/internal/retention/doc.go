// Package retention implements the commands that delete events or keep copies of them: `outbox
// archive`, `outbox erase`, `outbox audit` and `outbox reset-copy`.
package retention
