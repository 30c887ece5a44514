// Package precise has the sleep of the load generators and the delay proxy. time.Sleep can be a
// millisecond late, which would count as latency.
package precise

import "time"

// Sleep blocks for d. It falls back to time.Sleep if the system provides no better timer.
func Sleep(d time.Duration) {
	if d <= 0 {
		return
	}
	err := sleep(d)
	if err != nil {
		time.Sleep(d)
	}
}
