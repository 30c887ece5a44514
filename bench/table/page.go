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
	// detailsFile has the lines that the page does not have.
	detailsFile = "bench/README.md"
	// readmeFile repeats a few lines of the page, under readmeLabels.
	readmeFile = "README.md"
	// machineHead is the prefix of a line that describes the hardware for the tables below it.
	machineHead = "Measured on "
	// peersHead is the header of the tables with all libraries. The chart shows the first.
	peersHead = "|row|Outbox|River|watermill-sql|"
)

// writePages writes each of lines into the file that has it, and updates the chart and the README.
func writePages(lines []string, machine string) error {
	oldPage, pageErr := os.ReadFile(pageFile)
	oldDetails, detailsErr := os.ReadFile(detailsFile)
	readme, readmeErr := os.ReadFile(readmeFile)
	err := errors.Join(pageErr, detailsErr, readmeErr)
	if err != nil {
		return err
	}
	pageLines, detailLines := splitLines(string(oldPage), lines)
	page, err := update(string(oldPage), pageLines, machine+".")
	if err != nil {
		return fmt.Errorf("update %s: %w", pageFile, err)
	}
	details, err := update(string(oldDetails), detailLines, machine+".")
	if err != nil {
		return fmt.Errorf("update %s: %w", detailsFile, err)
	}
	return errors.Join(
		os.WriteFile(pageFile, []byte(page), 0o644),
		os.WriteFile(detailsFile, []byte(details), 0o644),
		os.WriteFile(chartFile, []byte(chart(page)), 0o644),
		os.WriteFile(readmeFile, []byte(refreshQuotes(string(readme), readmeLines(lines))), 0o644),
	)
}

// splitLines separates the lines whose first cell is in a table of page from the others.
func splitLines(page string, lines []string) (inPage, others []string) {
	for _, line := range lines {
		if strings.Contains(page, "\n|"+cellsOf(line)[0]+"|") {
			inPage = append(inPage, line)
		} else {
			others = append(others, line)
		}
	}
	return inPage, others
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
			return "", fmt.Errorf("%d lines begin with %q, want 1", n, head)
		}
		before, _, _ := strings.Cut(page, "\n"+head)
		start := strings.LastIndex(before, machineHead)
		if start < 0 {
			return "", fmt.Errorf("there is no %q above %q", machineHead, head)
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
