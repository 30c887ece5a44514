// Package session runs statements on the owner's connection, and notices when that connection is
// dead.
package session
