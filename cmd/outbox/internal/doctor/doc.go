// Package doctor implements `outbox doctor`. An [Examination] runs a list of [Checks] against the
// database. Each problem becomes a [Finding], with the command or SQL that fixes it.
package doctor
