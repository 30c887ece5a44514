package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
)

const (
	pageFile = "docs/performance.md"
	// detailsFile has the lines that the page does not have.
	detailsFile = "bench/README.md"
	// readmeFile repeats a few lines of the page, as quotes lists them.
	readmeFile = "README.md"
	// machineHead is the prefix of the page's line that names the machine of all figures.
	machineHead = "Measured on "
)

// writePages writes each of lines into the file that has it, and updates the README.
// It refuses figures from a machine that the page does not name.
func writePages(lines []string, machine string) error {
	oldPage, pageErr := os.ReadFile(pageFile)
	oldDetails, detailsErr := os.ReadFile(detailsFile)
	readme, readmeErr := os.ReadFile(readmeFile)
	err := errors.Join(pageErr, detailsErr, readmeErr)
	if err != nil {
		return err
	}
	named := machineHead + machine + "."
	if !strings.Contains(string(oldPage), named+"\n") {
		return fmt.Errorf("%s names another machine: change its line to %q, and measure all rows", pageFile, named)
	}
	pageLines, detailLines := splitLines(string(oldPage), lines)
	page, err := update(string(oldPage), pageLines)
	if err != nil {
		return fmt.Errorf("update %s: %w", pageFile, err)
	}
	details, err := update(string(oldDetails), detailLines)
	if err != nil {
		return fmt.Errorf("update %s: %w", detailsFile, err)
	}
	return errors.Join(
		os.WriteFile(pageFile, []byte(page), 0o644),
		os.WriteFile(detailsFile, []byte(details), 0o644),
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

// update is like refreshQuotes, but page must have exactly one line for each of lines.
func update(page string, lines []string) (string, error) {
	for _, line := range lines {
		head := "|" + cellsOf(line)[0] + "|"
		if n := strings.Count(page, "\n"+head); n != 1 {
			return "", fmt.Errorf("%d lines begin with %q, want 1", n, head)
		}
	}
	return refreshQuotes(page, lines), nil
}

func cellsOf(line string) []string { return strings.Split(strings.Trim(line, "|\r\n"), "|") }
