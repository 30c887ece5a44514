// Package nodelay lets package outboxtest turn off a worker's waits without a public setting.
package nodelay

import "time"

// Policy retries at once. As dispatch.Config.Retry, it also removes the delays of WithRetry, and
// makes the dispatcher ignore rate limits. A worker with it needs no declarations for a deploy.
type Policy struct{}

// Delay implements dispatch.RetryPolicy.
func (Policy) Delay(int) (time.Duration, bool) { return 0, true }
