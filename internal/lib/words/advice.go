package words

import "github.com/outbox/outbox/internal/lib/manual"

// ErrorOfPass is the last error that the queries store for a delivery that an operator has turned
// into a dead letter before any failure.
const ErrorOfPass = "given up by an operator"

// HowToIgnoreAType completes the sentence "To ignore a type, …", for Go and for the binary.
const HowToIgnoreAType = "subscribe a handler that returns nil, " +
	"or add `--sink ignored=discard --sink-types ignored=TYPE` to `outbox run`"

// GrantsAdvice follows a message about a missing privilege.
var GrantsAdvice = "`outbox migrate roles` prints the basic grants; see " +
	manual.URL + "roles.md for what each role needs"
