// Package pgnames has the names by which sessions find one another in a database: channels, lock
// keys, and application names. The migrations use some of them.
package pgnames

import (
	"fmt"
	"hash/crc32"
	"regexp"
	"strings"

	"github.com/outbox/outbox/internal/lib/redact"
)

const (
	// WakeChannel is notified by the insert trigger (migration 00007_notify.sql).
	WakeChannel = "events_outbox_wake"
	// ReleaseChannel is notified by an owner that gives up the outbox.
	ReleaseChannel = "events_outbox_release"
	// RelayChannel is notified by the keeper of the gate while publishers may be silent.
	RelayChannel = "events_outbox_relay"
	// RetryChannel is notified by package admin, and by a trigger when a dead letter becomes a
	// retry.
	RetryChannel = "events_outbox_retry"
	// ProbeChannel carries the probes of the listeners.
	ProbeChannel = "events_outbox_probe"
	// DoctorChannel carries the probe of `outbox doctor`.
	DoctorChannel = "events_outbox_doctor"

	// OwnerLock is the first key of the owner's advisory lock, "outb" in ASCII; the second is 0.
	OwnerLock int32 = 0x6f757462
	// SetupLock is the first key of the advisory lock that says how a worker that shares the outbox
	// is set up, "setu" in ASCII; the second is a checksum of that.
	SetupLock int32 = 0x73657475
	// MemberLock is the first key of the advisory lock of all workers that want a part of the
	// outbox, "memb" in ASCII; the second is 0.
	MemberLock int32 = 0x6d656d62
	// KeeperLock is the first key of the advisory lock of the one that keeps the gate, "keep" in
	// ASCII; the second is 0.
	KeeperLock int32 = 0x6b656570
	// PartitionLock is the first key of the advisory locks of the partitions, "part" in ASCII; the
	// second is the partition.
	PartitionLock int32 = 0x70617274
	// ProgramLock is the first key of the advisory lock that each worker shares, also while it
	// stands by, "prog" in ASCII. The second is a checksum of its program.
	ProgramLock int32 = 0x70726f67
	// RosterLock is the first key of the advisory lock of a transaction that changes which groups
	// and subscribers there are, "rost" in ASCII; the second is 0.
	RosterLock int32 = 0x726f7374
	// Partitions is how many parts the aggregates are divided into.
	Partitions = 64
	// GateLock is the first key of the advisory lock that a sleeping owner holds and publishers
	// try, "gate" in ASCII; the second is the OID of events.outbox (migration 00009_gate.sql).
	GateLock int32 = 0x67617465
	// ArchiveLock is the first key of the advisory lock of an archive, "arch" in ASCII; the second
	// is the OID of events.outbox.
	ArchiveLock int32 = 0x61726368
	// EraseLock is the first key of the advisory lock of an erasure, "eras" in ASCII; the second is 0.
	EraseLock int32 = 0x65726173
	// OwedLock is the first key of the advisory lock under which a worker of schema 15 writes
	// events.outbox_owed, "owed" in ASCII; the second is 0.
	OwedLock int32 = 0x6f776564
	// SubscriberLock is the first key of the advisory locks that an owner shares, one for each of
	// its subscribers, "subs" in ASCII; the second is the hashtext of the name.
	SubscriberLock int32 = 0x73756273
	// MigrationLock is the advisory lock of whoever migrates, "outbox" in ASCII.
	MigrationLock int64 = 0x6f7574626f78

	// AuditLock is the advisory lock of whoever creates audit.events, "audit" in ASCII.
	AuditLock int64 = 0x6175646974

	// Application begins the application_name of every session of a worker.
	Application = "outbox/"
	// OwnerApplication begins that of an owner's session.
	OwnerApplication = Application + "owner"
	// ListenerApplication begins that of a listener's session.
	ListenerApplication = Application + "listener"
)

// Keys are the first keys of one group's locks.
type Keys struct{ Owner, Setup, Member, Keeper, Partition, Program int32 }

// KeysOf returns the keys of the group with a number of events.outbox_group, or 0 for the unnamed
// group.
func KeysOf(number int16) Keys {
	n := int32(number)
	return Keys{OwnerLock + n, SetupLock + n, MemberLock + n, KeeperLock + n, PartitionLock + n, ProgramLock + n}
}

// OfGroup returns a group's own [ReleaseChannel] or [RelayChannel].
func OfGroup(channel, group string) string {
	if group == "" {
		return channel
	}
	return channel + "_" + group
}

// maxDestination is how many bytes of a destination fit into an application_name, which has at most
// 63.
const maxDestination = 40

// OwnerRole returns the part of an owner's application_name that says where its worker delivers. A
// destination is cut if it is long, or at its first secret. It then gets a checksum, so that two of
// them stay different.
func OwnerRole(destination string) string {
	return "owner (" + shorten(destination, "") + ")"
}

// pooledMark ends the application_name of a pooled owner. The query OpenTransactions knows it too.
const pooledMark = " +pooled"

// PooledApplication returns the application_name of a pooled owner's transaction.
func PooledApplication(destination string) string {
	return Application + OwnerRole(destination) + pooledMark
}

// Pooled reports whether an owner's application_name comes from [PooledApplication].
func Pooled(application string) bool { return strings.HasSuffix(application, ")"+pooledMark) }

// checksum ends a destination that was cut.
var checksum = regexp.MustCompile(`~[0-9a-f]{8}$`)

// shorten fits a destination into an application_name. sum is its checksum if it was cut before.
func shorten(destination, sum string) string {
	shown := redact.Addresses(destination)
	if shown != destination {
		shown = strings.SplitAfter(shown, redact.Mark)[0]
	}
	text := strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' || r == '(' || r == ')' { // the server replaces what is not ASCII
			return '?'
		}
		return r
	}, shown)
	if sum == "" && (shown != destination || len(text) > maxDestination) {
		sum = fmt.Sprintf("~%08x", crc32.ChecksumIEEE([]byte(destination)))
	}
	return text[:min(len(text), maxDestination-len(sum))] + sum
}

// Destination returns where the worker of an owner's session delivers, as [OwnerRole] wrote it, or
// "". Workers of earlier releases write the path of a webhook too, which is left out here.
func Destination(application string) string {
	rest, found := strings.CutPrefix(application, OwnerApplication+" (")
	if !found {
		return ""
	}
	destination, _, _ := strings.Cut(rest, ")")
	sum := checksum.FindString(destination)
	return shorten(strings.TrimSuffix(destination, sum), sum)
}
