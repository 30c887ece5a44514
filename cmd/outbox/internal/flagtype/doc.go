// Package flagtype provides the value types of flags: numbers, durations, sizes, rates and choices.
//
// They replace the types of pflag, whose errors mention strconv and repeat the input even if it
// contains a password.
package flagtype
