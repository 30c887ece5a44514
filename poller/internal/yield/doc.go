// Package yield makes handler calls wait in the worker if they would otherwise only wait for the
// service's connection pool. It has no clock and does no I/O.
//
// The worker cannot see which handlers use the pool. It knows only how long their calls take, and
// how long the pool's clients wait in total. From those, it sets a window for each subscriber: a
// limit for its concurrent calls, as TCP Vegas has for packets.
//
//  1. A window is closed until a subscriber wants a second call. It then opens with eight calls.
//     Nothing is measured while all windows are closed.
//  2. A subscriber yields if its calls get longer and shorter together with the pool's wait
//     (evidence.go). Those that yield share a queue that is just long enough to keep the pool busy.
//  3. Any other window doubles at each reading while the pool has room. While the pool is full, it
//     grows only with calls that succeed, and each failure takes a slot away.
//  4. A window is on trial until eight calls have succeeded, or while its first calls seem to wait.
//     It then shrinks as if they did, which shortens the wait if that is true.
//
// The pool's count of cancelled acquisitions is not used, because it includes the service's own
// requests. A handler's query that misses its deadline shows as a failed call.
package yield
