// Package pgnames defines the names through which database sessions coordinate: notification
// channels, advisory lock keys and application names. The migrations use some of the same values.
//
// An owner is a worker whose session holds its group's ownership lock. One of a group's owners is
// the leader. The gate is the lock that tells publishers whether they must notify.
package pgnames

import (
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/outbox/outbox/internal/lib/redact"
)

// The LISTEN/NOTIFY channels.
const (
	// WakeChannel is notified by the insert trigger (db/schema/05_notifications.sql).
	WakeChannel = "events_outbox_wake"
	// ReleaseChannel is notified by an owner that releases its ownership.
	ReleaseChannel = "events_outbox_release"
	// RelayChannel is notified by the leader, to wake the other replicas while the gate lets
	// publishers skip their own NOTIFY.
	RelayChannel = "events_outbox_relay"
	// RetryChannel is notified by package actions, and by a trigger when a dead letter is retried.
	RetryChannel = "events_outbox_retry"
	// ProbeChannel carries the test notifications that listeners send to themselves.
	ProbeChannel = "events_outbox_probe"
	// DoctorChannel carries the test notification of `outbox doctor`.
	DoctorChannel = "events_outbox_doctor"
)

// The first keys of the two-key advisory locks. Each spells a word in ASCII. The second key is 0
// unless stated otherwise.
const (
	// OwnerLock is the ownership lock.
	OwnerLock int32 = 0x6f757462 // "outb"
	// SetupLock advertises the configuration of a worker that shares the outbox with replicas. The
	// second key is a checksum of the configuration.
	SetupLock int32 = 0x73657475 // "setu"
	// MemberLock is shared by all workers that want partitions.
	MemberLock int32 = 0x6d656d62 // "memb"
	// LeaderLock is held by the leader.
	LeaderLock int32 = 0x6b656570 // "keep"
	// PartitionLock grants a partition to a worker. The second key is the partition.
	PartitionLock int32 = 0x70617274 // "part"
	// ProgramLock is held in shared mode by every worker, including standbys. The second key is a
	// checksum that identifies the worker's program.
	ProgramLock int32 = 0x70726f67 // "prog"
	// RosterLock is held by a transaction that changes the registered groups or subscribers.
	RosterLock int32 = 0x726f7374 // "rost"
	// GateLock is the gate. An owner holds it while waiting for new events. Publishers try to take
	// it in shared mode, and notify only if that fails. The second key is the OID of events.outbox
	// (db/schema/05_notifications.sql).
	GateLock int32 = 0x67617465 // "gate"
	// GateClosedLock is held together with GateLock, and has the same second key: see CloseGate.
	GateClosedLock int32 = 0x636c6f73 // "clos"
	// ArchiveLock is held while events are archived. The second key is the OID of events.outbox.
	ArchiveLock int32 = 0x61726368 // "arch"
	// EraseLock is held during an erasure.
	EraseLock int32 = 0x65726173 // "eras"
	// ActionLock is held by the first transaction of an action of the console. The second key is
	// the hashtext of the action's id.
	ActionLock int32 = 0x6163746e // "actn"
	// SubscriberLock is held in shared mode by an owner, once for each of its subscribers. The
	// second key is the hashtext of the subscriber's name.
	SubscriberLock int32 = 0x73756273 // "subs"
	// AggregateLock is held by a publisher that locks an aggregate, and never by a worker. The
	// second key is the hashtext of the aggregate's type, a slash and its UUID.
	AggregateLock int32 = 0x61676772 // "aggr"
	// TurnLock is held by a publisher while it commits. The second key is the hash of an aggregate
	// (db/schema/04_publishing_order.sql).
	TurnLock int32 = 0x7475726e // "turn"
	// RoomLock reserves a share of the lock table for a publisher that takes many turns. The second
	// key is the share's number.
	RoomLock int32 = 0x726f6f6d // "room"
)

// The keys of the single-key advisory locks.
const (
	// MigrationLock is held while migrations run.
	MigrationLock int64 = 0x6f7574626f78 // "outbox"
	// AuditLock is held while audit.events is created.
	AuditLock int64 = 0x6175646974 // "audit"
)

// Partitions is the number of partitions that aggregates are hashed into. All running workers must
// agree on it.
const Partitions = 64

// The prefixes of application_name.
const (
	// Application identifies any session of a worker or of a CLI command.
	Application = "outbox/"
	// OwnerApplication identifies an owner's session.
	OwnerApplication = Application + "owner"
	// ListenerApplication identifies a listener's session.
	ListenerApplication = Application + "listener"
)

// Keys holds the first keys of one group's advisory locks.
type Keys struct{ Owner, Setup, Member, Leader, Partition, Program int32 }

// KeysOf returns a group's lock keys. number is the group's number in events.outbox_group, or 0 for
// the unnamed group.
func KeysOf(number int16) Keys {
	n := int32(number)
	return Keys{
		Owner:     OwnerLock + n,
		Setup:     SetupLock + n,
		Member:    MemberLock + n,
		Leader:    LeaderLock + n,
		Partition: PartitionLock + n,
		Program:   ProgramLock + n,
	}
}

// OfGroup returns a group's own [ReleaseChannel] or [RelayChannel].
func OfGroup(channel, group string) string {
	if group == "" {
		return channel
	}
	return channel + "_" + group
}

// maxDestination is the number of bytes available for the destination in an application_name, which
// PostgreSQL limits to 63 bytes.
const maxDestination = 40

// OwnerRole returns the part of an owner's application_name that shows where the worker delivers
// events. The destination is truncated if it is too long, or at its first secret. A truncated
// destination gets a checksum, so that different destinations remain distinguishable.
func OwnerRole(destination string) string {
	return "owner (" + shorten(destination) + ")"
}

// pooledSuffix ends the application_name of an owner behind a transaction pooler. The
// OpenTransactions query depends on this text too.
const pooledSuffix = " +pooled"

// PooledApplication returns the application_name of a pooled owner's transaction.
func PooledApplication(destination string) string {
	return Application + OwnerRole(destination) + pooledSuffix
}

// Pooled reports whether an owner's application_name comes from [PooledApplication].
func Pooled(application string) bool { return strings.HasSuffix(application, ")"+pooledSuffix) }

// shorten redacts and truncates a destination to fit into an application_name.
func shorten(destination string) string {
	shown := redact.Addresses(destination)
	if shown != destination {
		shown = strings.SplitAfter(shown, redact.Mark)[0]
	}
	text := strings.Map(func(r rune) rune {
		// The server would replace non-ASCII characters, and parentheses delimit the destination.
		if r < ' ' || r > '~' || r == '(' || r == ')' {
			return '?'
		}
		return r
	}, shown)
	var sum string
	if shown != destination || len(text) > maxDestination {
		sum = fmt.Sprintf("~%08x", crc32.ChecksumIEEE([]byte(destination)))
	}
	return text[:min(len(text), maxDestination-len(sum))] + sum
}

// Destination extracts the destination that [OwnerRole] put into an application_name, or returns
// "".
func Destination(application string) string {
	rest, found := strings.CutPrefix(application, OwnerApplication+" (")
	if !found {
		return ""
	}
	destination, _, _ := strings.Cut(rest, ")")
	return destination
}
