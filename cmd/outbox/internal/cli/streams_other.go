//go:build !unix

package cli

// IsClosed is false: here Go's runtime opens nothing in the place of a closed stream.
func IsClosed(any) bool { return false }

// IsReaderGone is false: here only a write tells.
func IsReaderGone(any) bool { return false }
