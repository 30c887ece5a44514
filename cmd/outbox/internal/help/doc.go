// Package help lays out the output of --help for the width of the terminal.
package help
