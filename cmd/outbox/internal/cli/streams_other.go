//go:build !unix

package cli

// IsClosed returns false, because on this platform the Go runtime does not replace a closed stream.
func IsClosed(any) bool { return false }

// IsReaderGone returns false, because on this platform only a write detects a broken pipe.
func IsReaderGone(any) bool { return false }
