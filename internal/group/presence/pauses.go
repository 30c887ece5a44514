package presence

import "time"

// Pauses holds the long pauses that receivers have requested from a worker, by subscriber name with
// the group prefix.
type Pauses map[string]Pause

// Pause is a period in which a worker starts no call. Times are by the database's clock.
type Pause struct {
	Since  time.Time `json:"since"` // when the receiver became unavailable
	Until  time.Time `json:"until"`
	Status string    `json:"status"` // the [HTTPStatus] of the response that requested the pause
	// EndsOnResume is true once the worker has noticed that an operator has paused the subscriber.
	// The worker then notices the resume too, which ends this pause.
	EndsOnResume bool `json:"ends_on_resume,omitzero"`
}
