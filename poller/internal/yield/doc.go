// Package yield makes handler calls wait in the worker if they would otherwise only wait for the
// service's connection pool. It has no clock and does no I/O.
//
// The worker cannot see which handlers use the pool. It knows only how long their calls take, and
// how long the pool's clients wait in total. From those, it sets a window for each subscriber: a
// limit for its concurrent calls, as TCP Vegas has for packets.
//
//  1. A window is closed until a subscriber wants a second call. It then opens with eight calls, or
//     with one if the pool is full. Nothing is measured while all windows are closed.
//  2. A window that holds calls back grows in steps, each as soon as the pool has shown the effect
//     of the last one (trial.go).
//  3. A subscriber yields if its calls get longer and shorter together with the pool's wait
//     (evidence.go). The others reach their full concurrency, however long the queue is.
//  4. The subscribers that yield share a queue that is just long enough to keep the pool busy.
//  5. The queue that remains when they run one call each is the service's own, the base. The pool
//     serves its clients in order, so their queue may grow with the base, or they would starve.
package yield
