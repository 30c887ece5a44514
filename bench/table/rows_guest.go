package main

// guest returns the row for one case of a worker inside a service. The family is the name that
// selects several such rows.
func guest(family, name, label string) row {
	lines := []line{besideRiver(name, label, "p50-us", "p99-us", "calls/s", "peak-MiB")}
	return row{name: family + "-" + name, module: peers, benchmark: "Guest/" + name, lines: lines}
}

// guestMixed has a further line, with the rate of each kind of handler.
func guestMixed() row {
	r := guest("pool", "mixed", "five query for 20 ms, and five call the API")
	r.lines = append(r.lines, besideRiver("mixed", "calls/s", "query-calls/s", "api-calls/s"))
	return r
}

// besideRiver returns a line with two cells for each unit: Outbox's figure, and then River's.
func besideRiver(scene, label string, units ...string) line {
	l := newLine(label)
	for _, unit := range units {
		l.cells = append(l.cells, median(unit+" outbox/"+scene), median(unit+" river/"+scene))
	}
	return l
}
