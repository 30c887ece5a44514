package main

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// logLevels are zerolog's levels, in ascending order.
var logLevels = []string{"trace", "debug", "info", "warn", "error", "fatal", "panic"}

// sharedCallLevels has the levels of names whose log call serves several names at several levels.
// The scan does not follow branches, so it can only check that these levels are possible.
var sharedCallLevels = map[string][]string{
	"archive_failed":           {"error"},
	"archive_incomplete":       {"warn"},
	"archive_skipped":          {"info"},
	"archive_stopped":          {"info"},
	"archived":                 {"info"},
	"event_dead":               {"error"},
	"event_failed":             {"debug", "warn"},
	"event_interrupted":        {"info"},
	"last_traces_not_exported": {"warn"},
	"owner":                    {"info"},
	"owner_lost":               {"warn"},
	"owner_unreachable":        {"warn"},
	"standby":                  {"info"},
	"traces_exported_again":    {"info"},
	"traces_incomplete":        {"warn"},
	"traces_setting_ignored":   {"warn"},
	"traces_not_exported":      {"warn"},
}

// logEntry matches an entry of the list in docs/logs.md, and captures its name and its meaning.
var logEntry = regexp.MustCompile("(?m)^- `([^`]+)` \\([a-z ]*\\):(.*\n(?:  .*\n)*)")

// TestLogsPage fails if the list in docs/logs.md does not match the log calls of all modules, or if
// a name has no meaning. Names and levels come from the source, and meanings are written in the
// page. To correct the levels, remove stale names and append new ones:
//
//	cd cmd/outbox && go test -run TestLogsPage -args -update
func TestLogsPage(t *testing.T) {
	t.Parallel()
	const (
		page  = "../../docs/logs.md"
		begin = "<!-- TestLogsPage generates the names and levels. Write the meanings here. -->\n"
	)
	levels := levelsByName(t, scanLogCalls(t, "../.."))
	if t.Failed() {
		return // An incomplete scan must not remove meanings from the page.
	}
	checkGenerated(t, page, begin, func(list string) string { return refreshLogList(t, list, levels) })
}

// refreshLogList returns list with exactly one entry for each name in levels.
func refreshLogList(t *testing.T, list string, levels map[string][]string) string {
	t.Helper()
	format := func(name, meaning string) string {
		if strings.TrimSpace(meaning) == "" {
			t.Errorf("docs/logs.md does not say what %s means", name)
		}
		return fmt.Sprintf("- `%s` (%s):%s", name, strings.Join(levels[name], " or "), meaning)
	}
	unlisted := maps.Clone(levels)
	var refreshed strings.Builder
	refreshed.WriteString(logEntry.ReplaceAllStringFunc(list, func(entry string) string {
		match := logEntry.FindStringSubmatch(entry)
		name := match[1]
		if unlisted[name] == nil {
			t.Logf("%s is no longer logged, or is listed twice", name)
			return ""
		}
		delete(unlisted, name)
		return format(name, match[2])
	}))
	for _, name := range slices.Sorted(maps.Keys(unlisted)) {
		refreshed.WriteString(format(name, "\n"))
	}
	return refreshed.String()
}

// logCall holds the names and levels that one call of Msg can log.
type logCall struct{ names, levels []string }

// levelsByName returns the levels at which each name is logged, in ascending order.
func levelsByName(t *testing.T, calls []logCall) map[string][]string {
	t.Helper()
	levels := make(map[string][]string)
	shared := make(map[string]bool)
	for _, level := range logLevels {
		for _, call := range calls {
			if !slices.Contains(call.levels, level) {
				continue
			}
			for _, name := range call.names {
				levels[name] = slices.Compact(append(levels[name], level))
				shared[name] = shared[name] || len(call.names) > 1
			}
		}
	}
	for name, possible := range levels {
		if shared[name] && len(possible) > 1 && sharedCallLevels[name] == nil {
			t.Errorf("%s could have any of the levels %v: add it to sharedCallLevels", name, possible)
		}
	}
	for name, declared := range sharedCallLevels {
		for _, level := range declared {
			if !shared[name] || !slices.Contains(levels[name], level) {
				t.Errorf("sharedCallLevels: no shared call logs %s at the level %s", name, level)
			}
		}
		levels[name] = declared
	}
	return levels
}
