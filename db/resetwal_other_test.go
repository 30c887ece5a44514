//go:build !unix

package db_test

import "testing"

func resetWAL(t *testing.T, _, _ string, _ ...string) {
	t.Skip("a private server needs Unix")
}
