// Package scheduled implements `outbox scheduled`, which lists and cancels events that are to be
// published later.
package scheduled
