// Package deploys tests that each event takes effect exactly once through any sequence of releases.
// It has only tests.
//
// A history is a list of steps, such as starting a replica or publishing an event. The test plays
// it with real workers, whose TypedTx handlers book each event in a table. A model without SQL
// follows the same steps. It judges each booking, and the answers of admin.Show and admin.Look.
//
// A release in a history states what its author means, and the model judges by that alone: a
// subscriber gets every event of its types, unless the author meant to hand them over.
//
// `make test/deploys` plays 500 random histories, and shrinks one that fails to a short story. A
// seed fixes the steps but not their timing, so a failure may need several runs to appear again:
//
//	go test ./internal/testrig/deploys -run TestHistories -count 5 -args -seed 7 -histories 1
//	go test ./internal/testrig/deploys -run TestStories -args -logs -story 'named; start a=Refund'
//
// history_test.go lists the steps of a story. Add the story to stories_test.go with your fix.
package deploys
