// Package status reads the health of an outbox, for `outbox status`, `outbox doctor` and the
// console. Start reading at [Look].
package status
