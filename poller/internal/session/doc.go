// Package session runs statements on the owner's connection, and detects when that connection is
// dead. An owner is a worker that holds its group's advisory lock.
//
// Dropping the connection releases the lock, and the next owner then redelivers the events that
// handlers are still working on. So a [Session] does not simply time out. Its watchdog
// distinguishes a slow statement from a dead connection. Behind a transaction pooler, which cannot
// keep session locks, a [Hold] keeps the lock in an open transaction.
package session
