package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// progressInterval is the longest time without output.
const progressInterval = 15 * time.Second

// showProgress prints a line at each interval, until done is closed.
func (r *report) showProgress(done <-chan struct{}) {
	began := time.Now()
	for {
		select {
		case <-done:
			return
		case <-time.After(progressInterval):
			r.printProgress(time.Since(began).Round(time.Second))
		}
	}
}

func (r *report) printProgress(elapsed time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var names []string
	for _, pkg := range slices.Sorted(maps.Keys(r.running)) {
		names = append(names, shortName(pkg))
	}
	activity := "compiling"
	if len(names) > 0 {
		activity = "testing " + strings.Join(names, " ")
	}
	fmt.Fprintf(r.progress, "... \t%s, %d passed, %s\n", elapsed, r.passed, activity)
}
