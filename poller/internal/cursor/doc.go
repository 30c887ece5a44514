// Package cursor knows which ids a subscriber has yet to read, and which can still appear below
// them. It has no clock and no I/O.
package cursor
