package dispatch

import (
	"strings"
)

// MaxStackBytes is the most that a [Failure] has of the stack of a panic.
const MaxStackBytes = 8 << 10

// cleanStack makes the result of debug.Stack storable. It leaves out the frames that recovered the
// panic, and cuts the outermost frames of a long stack.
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
