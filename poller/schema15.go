// Only workers of schema 15 need this file.

package poller

import "fmt"

// apartFromSchema15 returns a suffix for the checksum. Such workers do not read events.outbox_mark,
// so they may share the work only if there is a single subscriber, which does not use that table.
// Later workers have the suffix too, so removing it makes them stand by during an upgrade.
func (c Config) apartFromSchema15() string {
	if len(c.Subscribers) <= 1 && c.Share {
		return ""
	}
	return fmt.Sprintf(" bits %t", c.Share)
}
