// Package view runs read-only commands. Such a command only reads a [Report] from the database.
// [Command] prints the report as text or JSON, or refreshes it on the terminal for --watch.
// [FoldProblems] keeps a problem that many subscribers share from burying the others.
package view
