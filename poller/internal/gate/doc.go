// Package gate tells publishers whether they must notify.
package gate
