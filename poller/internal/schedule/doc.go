// Package schedule decides when the fetch loop reads. It has no clock and does no I/O.
package schedule
