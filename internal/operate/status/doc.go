// Package status reads the health of an outbox, for `outbox status`, `outbox doctor` and the
// console. [Look] reads an [Overview] and further facts, and diagnose.go derives the problems,
// their remedies and the verdict from them.
//
// The files problem_*.go have the rules for each kind of problem. They run no query and read no
// clock. The tables of examples in their tests are the specification: examples_test.go explains
// them.
package status
