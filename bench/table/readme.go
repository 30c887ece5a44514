package main

import "strings"

// quote is a line of the README's table. The README's readers do not know the names of the
// benchmarks, so it has a label of its own.
type quote struct {
	label string
	line  string // the first cell of the quoted line in pageFile
	// from is the cell with Outbox's figure in a line of [besideRiver], which has none for
	// watermill-sql. It is 0 for a line with all three libraries.
	from int
}

const guestLine = "`guest-queries` ten subscribers query for 20 ms"

var quotes = []quote{
	{label: "Commit to handler at 50 events/s (median, ms)", line: "`typed-50` commit to handler, p50, ms"},
	{label: "With the publishing transaction, at 1,000 events/s (median, ms)", line: "`typed-1000` with the transaction, p50, ms"},
	{label: "Draining a backlog (events/s)", line: "`typed-backlog` events/s"},
	{label: "Exactly-once inserts (events/s)", line: "`tx` events/s"},
	{label: "Exactly-once inserts, batched (events/s)", line: "`tx` with `TypedTxBatch`, events/s"},
	{label: "Ten services of three replicas, sustained (events/s each)", line: "`fleet` sustained events/s"},
	{label: "Ten services of three replicas, idle (connections)", line: "`fleet` idle, connections"},
	{label: "A service's requests while its worker drains a backlog (median, ms)", line: guestLine, from: 1},
	{label: "That service's peak memory (MiB)", line: guestLine, from: 7},
}

// readmeLines returns the README's lines for those of lines that it quotes.
func readmeLines(lines []string) []string {
	var quoted []string
	for _, q := range quotes {
		for _, line := range lines {
			cells := cellsOf(line)
			if cells[0] == q.line {
				quoted = append(quoted, q.format(cells))
			}
		}
	}
	return quoted
}

func (q quote) format(cells []string) string {
	figures := cells[1:]
	if q.from > 0 {
		figures = []string{cells[q.from], cells[q.from+1], ""}
	}
	return "|" + q.label + "|" + strings.Join(figures, "|") + "|"
}
