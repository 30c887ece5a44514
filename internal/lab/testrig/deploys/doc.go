// Package deploys tests that each event takes effect exactly once through any sequence of releases.
// It has only tests.
//
// A history is a list of steps, such as starting a replica or publishing an event. The test plays
// it with real workers, whose TypedTx handlers book each event in a table. A model without SQL
// follows the same steps. It judges each booking, and the answers of inspect.Show and status.Look.
//
// A release in a history states what its author means, and the model judges by that alone: a
// subscriber gets every event of its types, unless the author meant to hand them over. A release
// that lacks its declarations must be refused, and a rollback must start. If a new subscriber gets
// an event from before its start, it must get the later ones of that aggregate too.
//
// Operators act between the deploys. The model has these rules for them:
//
//  1. Only an id or its action gets a withdrawn delivery back, before and after its discard.
//  2. A withdrawal stops every match that would still be sent, except for scheduled events.
//  3. Ending a replay or resend takes no first delivery, and leaves no dead letter.
//  4. inspect.Show and inspect.Follow report a delivery only if a handler has booked the event.
//  5. An action waits for the running calls. A replay repeats no event that was published since.
//  6. A rename or move changes none of this.
//
// A frozen replica, for which no action can wait, may still book a withdrawn delivery, but only
// once. The model also accepts both outcomes if a withdrawn delivery merges with another kind, or
// if a newcomer gains a type that the withdrawn subscriber no longer has.
//
// The model also judges events.outbox, unless a row reader has been registered:
//
//  1. An event is unpublished while a subscriber that has had its type since the commit lacks its
//     first delivery, unless that is discarded. An event that nobody waits for gets published.
//  2. An unpublished event shows its worst failure. Only a dead letter raises retry_count to 10,
//     and an event that waits for a running standby is none.
//  3. The specification's queries agree with status.Look. An audit has each event that is published
//     or deleted.
//
// `make test/deploys` plays 500 random histories, and shrinks one that fails to a short story. A
// seed fixes the steps but not their timing, so a failure may need several runs to appear again:
//
//	go test ./internal/lab/testrig/deploys -run TestHistories -count 5 -args -seed 7 -histories 1
//	go test ./internal/lab/testrig/deploys -run TestStories -args -logs -story 'named; start a=Refund'
//
// -without leaves verbs out of the random histories, as in -without replay,resend.
//
// history_test.go lists the steps of a story. Add the story to stories_test.go with your fix, or to
// stories_action_test.go if it is about withdrawals or replays.
package deploys
