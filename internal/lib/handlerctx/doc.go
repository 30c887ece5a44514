// Package handlerctx passes values between a worker and its handler calls, through the calls'
// context: the start of the shutdown, the replay that caused a delivery, the pool of a
// transactional handler, and the list of overdue calls.
package handlerctx
