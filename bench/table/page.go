package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/outbox/outbox/internal/measure/report"
)

const (
	pageFile  = "docs/performance.md"
	chartFile = "docs/performance.svg"
	// readmeFile repeats a few lines of the page.
	readmeFile = "README.md"
	// machineHead is the prefix of a line that describes the hardware for the tables below it.
	machineHead = "Last run: "
	// peersHead is the header of the tables with all libraries. The chart shows the first.
	peersHead = "|row|Outbox|River|watermill-sql|"
)

func writePage(lines []string, machine string) error {
	old, err := os.ReadFile(pageFile)
	if err != nil {
		return err
	}
	page, err := update(string(old), lines, machine)
	if err != nil {
		return err
	}
	readme, err := os.ReadFile(readmeFile)
	if err != nil {
		return err
	}
	return errors.Join(
		os.WriteFile(pageFile, []byte(page), 0o644),
		os.WriteFile(chartFile, []byte(chart(page)), 0o644),
		os.WriteFile(readmeFile, []byte(refreshQuotes(string(readme), lines)), 0o644),
	)
}

// refreshQuotes returns text with new figures. Each of lines replaces the table line that has the
// same first cell, if there is one.
func refreshQuotes(text string, lines []string) string {
	for _, line := range lines {
		quote := regexp.MustCompile(`(?m)^\|` + regexp.QuoteMeta(cellsOf(line)[0]) + `\|.*$`)
		text = quote.ReplaceAllLiteralString(text, line)
	}
	return text
}

// update returns page with a new description of the hardware. Each of lines replaces the table line
// that has the same first cell.
func update(page string, lines []string, machine string) (string, error) {
	for _, line := range lines {
		head := "|" + cellsOf(line)[0] + "|"
		if n := strings.Count(page, "\n"+head); n != 1 {
			return "", fmt.Errorf("%s has %d lines that begin with %q, want 1", pageFile, n, head)
		}
		before, _, _ := strings.Cut(page, "\n"+head)
		start := strings.LastIndex(before, machineHead)
		if start < 0 {
			return "", fmt.Errorf("%s has no %q above %q", pageFile, machineHead, head)
		}
		_, after, _ := strings.Cut(page[start:], "\n")
		page = page[:start] + machineHead + machine + "\n" + after
	}
	return refreshQuotes(page, lines), nil
}

func cellsOf(line string) []string { return strings.Split(strings.Trim(line, "|\r\n"), "|") }

// chart returns an SVG of the peers' table. It omits lines with fewer than two figures.
func chart(page string) string {
	_, table, _ := strings.Cut(page, peersHead)
	table, _, _ = strings.Cut(table, "\n\n")
	var groups []report.BarGroup
	for line := range strings.Lines(table) {
		cells := cellsOf(line)
		g := report.BarGroup{Label: strings.ReplaceAll(cells[0], "`", "")}
		for series, text := range cells[1:] {
			if value, err := strconv.ParseFloat(strings.ReplaceAll(text, ",", ""), 64); err == nil {
				g.Bars = append(g.Bars, report.Bar{Series: series, Value: value, Text: text})
			}
		}
		if len(g.Bars) > 1 {
			groups = append(groups, g)
		}
	}
	return report.BarChart("Outbox, River and watermill-sql", cellsOf(peersHead)[1:], groups)
}
