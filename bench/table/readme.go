package main

import "strings"

// readmeLabels maps the first cell of a line in pageFile to the label under which the README quotes
// that line. The README's readers do not know the names of the benchmarks.
var readmeLabels = map[string]string{
	"`typed-50` commit to handler, p50, ms":      "Commit to handler at 50 events/s (median, ms)",
	"`typed-50` with the transaction, p50, ms":   "With the publishing transaction, at 50 events/s (median, ms)",
	"`typed-1000` commit to handler, p50, ms":    "Commit to handler at 1,000 events/s (median, ms)",
	"`typed-1000` with the transaction, p50, ms": "With the publishing transaction, at 1,000 events/s (median, ms)",
	"`typed-backlog` events/s":                   "Draining a backlog (events/s)",
	"`tx` events/s":                              "Exactly-once inserts (events/s)",
	"`tx` with `TypedTxBatch`, events/s":         "Exactly-once inserts, batched (events/s)",
	"`tx-far` events/s":                          "Exactly-once inserts, database 2 ms away (events/s)",
	"`tx-far` with `TypedTxBatch`, events/s":     "Exactly-once inserts, batched, database 2 ms away (events/s)",
	"`fleet` sustained events/s":                 "Ten services of three replicas, sustained (events/s each)",
	"`fleet` idle, connections":                  "Ten services of three replicas, idle (connections)",
}

// readmeLines returns those of lines that the README quotes, with the README's labels.
func readmeLines(lines []string) []string {
	var quoted []string
	for _, line := range lines {
		first := cellsOf(line)[0]
		label, ok := readmeLabels[first]
		if ok {
			quoted = append(quoted, strings.Replace(line, first, label, 1))
		}
	}
	return quoted
}
