//go:build !(linux || darwin)

package testenv

func waitForTurn() {}
