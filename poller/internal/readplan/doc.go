// Package readplan decides what the fetch loop does next, and when. It has no clock and does no
// I/O; callers pass in the time.
//
// [Turns] shares the loop fairly among its tasks, [Retries] times the scans for due retries, and
// [Pace] times the fetches of new events. There are two kinds of poll. An active poll finds new
// events under high load, when the worker lets publishers skip NOTIFY. A fallback poll is much
// rarer, and guards against lost notifications.
package readplan
