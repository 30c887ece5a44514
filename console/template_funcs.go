package console

import (
	"fmt"
	"html/template"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

// templateFuncs are the formatting functions that templates can call.
var templateFuncs = template.FuncMap{
	"icon":        icon,
	"count":       words.Count,
	"stateLabel":  stateLabel,
	"shortID":     shortID,
	"shortError":  shortError,
	"typeName":    typeName,
	"advice":      advice,
	"clockTime":   clockTime,
	"timeUntil":   timeUntil,
	"date":        date,
	"join":        strings.Join,
	"newActionID": uuid.NewString,
	"eventLink":   eventLink,
	"verdictIcon": func(v status.Verdict) template.HTML { return icon(verdictIcons[v]) },
}

// stateLabels holds the display name of each event state.
var stateLabels = map[states.State]string{
	states.Pending:      "Pending",
	states.Held:         "Held",
	states.Waiting:      "Waiting",
	states.Retrying:     "Retrying",
	states.Dead:         "Dead",
	states.Published:    "Published",
	states.InWithdrawal: "Withdrawn",
	discarded:           "Discarded",
}

func stateLabel(s states.State) string { return stateLabels[s] }

// shortID abbreviates a UUID. It keeps both ends, because version 7 UUIDs share their prefix.
func shortID(id fmt.Stringer) string {
	text := id.String()
	return text[:8] + "…" + text[len(text)-4:]
}

// clockTime renders a time in the short form of [words.BareClock].
func clockTime(at, now time.Time) template.HTML { return timeElement(at, words.BareClock(at, now)) }

// dateAndTime is the format for a UTC time that may be far from now.
const dateAndTime = "2 Jan 2006, 15:04:05 UTC"

// date renders a time with its full date.
func date(at time.Time) template.HTML { return timeElement(at, at.UTC().Format(dateAndTime)) }

// exactTime renders a past time to the millisecond, unless it is more than a day old.
func exactTime(at, now time.Time) template.HTML {
	text := at.UTC().Format("15:04:05.000")
	if now.Sub(at) > 24*time.Hour {
		text = words.BareClock(at, now)
	}
	return timeElement(at, text)
}

// timeUntil renders a future time as the duration until then, and a past time as "now".
func timeUntil(at *time.Time, now time.Time) template.HTML {
	switch {
	case at == nil:
		return ""
	case !at.After(now):
		return timeElement(*at, "now")
	}
	return timeElement(*at, "in "+words.Duration(at.Sub(now)))
}

// timeElement wraps text in a <time> element whose tooltip is the exact time. It does not escape
// text.
func timeElement(at time.Time, text string) template.HTML {
	if at.IsZero() {
		return "–"
	}
	at = at.UTC()
	return template.HTML(fmt.Sprintf(`<time datetime="%s" title="%s">%s</time>`,
		at.Format(time.RFC3339), at.Format("2 Jan 2006, 15:04:05.000 UTC"), text))
}

// iconShapes holds the SVG of each icon. For accessibility, icons differ in shape as well as
// colour.
var iconShapes = map[string]string{
	"pending":   `<circle cx="8" cy="8" r="5.25"/>`,
	"held":      `<circle cx="8" cy="8" r="5.25"/><path d="M6.6 6v4M9.4 6v4"/>`,
	"retrying":  `<path d="M13.25 8A5.25 5.25 0 1 1 11.4 4"/><path d="M11.75 1.6v2.75H9"/>`,
	"dead":      `<circle class="solid" cx="8" cy="8" r="6"/><path class="cut" d="m5.9 5.9 4.2 4.2m0-4.2-4.2 4.2"/>`,
	"withdrawn": `<circle cx="8" cy="8" r="5.25"/><path d="m4.3 11.7 7.4-7.4"/>`,
	"published": `<path d="m3.25 8.5 3.25 3.25 6.25-7"/>`,
	"ok":        `<circle class="solid" cx="8" cy="8" r="3.5"/>`,
	"well":      `<circle class="solid" cx="8" cy="8" r="6.5"/><path class="cut" d="m5.1 8.3 2.1 2.1 3.8-4.3"/>`,
	"warn":      `<path class="solid" d="M8 1.75 15 14H1z"/><path class="cut" d="M8 6.25v3.5M8 11.7v.1"/>`,
	"bad":       `<circle class="solid" cx="8" cy="8" r="6.5"/><path class="cut" d="M8 4.75v4M8 11.2v.1"/>`,
	"paused":    `<path d="M5.75 4v8M10.25 4v8"/>`,
}

// icon renders the icon of a state. It is hidden from screen readers, because a label accompanies
// it.
func icon(state any) template.HTML {
	name := fmt.Sprint(state)
	switch states.State(name) {
	case states.Waiting:
		name = string(states.Pending)
	case discarded:
		name = string(states.InWithdrawal)
	}
	return template.HTML(`<svg class="icon ` + name + `" viewBox="0 0 16 16" aria-hidden="true">` + iconShapes[name] + `</svg>`)
}

// chartSeries is one series of a step chart, with a value for each minute.
type chartSeries struct {
	class    string // the CSS class
	outlined bool   // whether to draw a line on top of the filled area
	values   *status.Series
}

// chart renders the last hour as an SVG step chart. Later series are drawn over earlier ones.
func chart(label string, series ...chartSeries) template.HTML {
	const height = 40.0
	top := 1e-9 // A positive minimum avoids a division by zero.
	for _, l := range series {
		top = max(top, slices.Max(l.values[:]))
	}
	top *= 1.15

	var b strings.Builder
	fmt.Fprintf(&b, `<svg class="chart" viewBox="0 0 %d %g" preserveAspectRatio="none" role="img" aria-label="%[3]s"><title>%[3]s</title>`,
		status.RateMinutes, height, template.HTMLEscapeString(label))
	for _, l := range series {
		var steps strings.Builder
		for i, v := range l.values {
			y := height - v/top*height*.96
			if i == 0 {
				fmt.Fprintf(&steps, "M0 %.1f", y)
			} else {
				fmt.Fprintf(&steps, "V%.1f", y)
			}
			fmt.Fprintf(&steps, "H%d", i+1)
		}
		fmt.Fprintf(&b, `<path class="area %s" d="%sV%gH0z"/>`, l.class, &steps, height)
		if l.outlined {
			fmt.Fprintf(&b, `<path class="line %s" d="%s"/>`, l.class, &steps)
		}
	}
	b.WriteString(`</svg>`)
	return template.HTML(b.String())
}
