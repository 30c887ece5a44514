package words

// HowToIgnoreAType completes the sentence "To ignore a type, …", for Go and for the binary.
const HowToIgnoreAType = "subscribe a handler that returns nil, " +
	"or add `--sink ignored=discard --sink-types ignored=TYPE` to `outbox run`"
