//go:build tools

package main

// The program does not link lib/pq. This import keeps a new version in go.mod, which the library's
// tests then use in the workspace.
import _ "github.com/lib/pq"
