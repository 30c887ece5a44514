// Package promises tests each promise about handlers against each kind of handler. The table in
// promises_test.go is the specification. It is in this module because one kind is a broker's sink.
package promises
