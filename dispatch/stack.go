package dispatch

import (
	"strings"
)

// MaxStackBytes is the maximum length of [Failure.Stack].
const MaxStackBytes = 8 << 10

// cleanStack makes the output of debug.Stack safe to store. It removes the frames that recovered
// the panic, and truncates a long stack by dropping its outermost frames.
func cleanStack(stack string) string {
	if start := strings.Index(stack, "\npanic("); start >= 0 {
		stack = stack[start+1:]
	}
	stack = strings.ToValidUTF8(strings.ReplaceAll(stack, "\x00", ""), "?")
	if len(stack) <= MaxStackBytes {
		return strings.TrimSpace(stack)
	}
	const cutNote = "... the worker's log has the rest"
	end := strings.LastIndexByte(stack[:MaxStackBytes-len(cutNote)], '\n')
	return stack[:end+1] + cutNote
}
