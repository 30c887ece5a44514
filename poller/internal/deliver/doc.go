// Package deliver calls the handlers of queued events.
package deliver
