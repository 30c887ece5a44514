package presence

import (
	"regexp"
	"strings"
	"time"
)

// Limits holds a worker's adaptive rate limits, by subscriber name with the group prefix.
type Limits map[string]Limit

// Limit is the rate to which a worker has slowed a subscriber.
type Limit struct {
	Rate   float64 `json:"rate"`   // calls per second
	Status string  `json:"status"` // the [HTTPStatus] of the response that caused the limit
}

// limitsInterval is the minimum time between two changes of the reported limits. An adaptive limit
// changes all the time, and can lapse and return.
const limitsInterval = 10 * time.Second

var leadingStatus = regexp.MustCompile(`^[345]\d\d( |$)`)

// HTTPStatus returns the status code with which a handler's error begins, or "". A report contains
// no other part of that error, because it can quote an event, and erasures do not cover reports.
func HTTPStatus(errorText string) string {
	return strings.TrimSpace(leadingStatus.FindString(errorText))
}
