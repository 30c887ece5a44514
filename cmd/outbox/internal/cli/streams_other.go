//go:build !unix

package cli

// isClosed is false: here Go's runtime opens nothing in the place of a closed stream.
func isClosed(any) bool { return false }

// hungUp is false: here only a write tells.
func hungUp(any) bool { return false }
