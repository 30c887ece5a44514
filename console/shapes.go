package console

import (
	"fmt"
	"html/template"
	"strings"
	"time"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/words"
)

// functions are for templates.
var functions = template.FuncMap{
	"icon": icon, "n": words.Count, "word": word, "short": short, "clock": clock, "exact": exact, "soon": soon, "date": date,
}

// states are the words for the states of events.
var states = map[admin.State]string{
	admin.Pending: "Pending", admin.Held: "Held up", admin.Waiting: "Waiting", admin.Retrying: "Retrying", admin.Dead: "Dead", admin.Published: "Published",
}

func word(s admin.State) string { return states[s] }

// short cuts a UUID for the eye: both ends, since those of version 7 begin alike.
func short(id fmt.Stringer) string {
	text := id.String()
	return text[:8] + "…" + text[len(text)-4:]
}

// clock shows a time of the past, with the exact one as its title.
func clock(at, now time.Time) template.HTML { return moment(at, words.Clock(at, now)) }

// dateAndTime is the layout of a time in UTC that may be far from now.
const dateAndTime = "2 Jan 2006, 15:04:05 UTC"

// date shows a time with its date.
func date(at time.Time) template.HTML { return moment(at, at.UTC().Format(dateAndTime)) }

// exact shows a time of the past to the millisecond.
func exact(at, now time.Time) template.HTML {
	text := at.UTC().Format("15:04:05.000")
	if now.Sub(at) > 24*time.Hour {
		text = words.Clock(at, now)
	}
	return moment(at, text)
}

// soon shows a time of the future by how long it takes until then.
func soon(at *time.Time, now time.Time) template.HTML {
	switch {
	case at == nil:
		return ""
	case !at.After(now):
		return moment(*at, "now")
	}
	return moment(*at, "in "+words.Duration(at.Sub(now)))
}

func moment(at time.Time, text string) template.HTML {
	if at.IsZero() {
		return "–"
	}
	at = at.UTC()
	return template.HTML(fmt.Sprintf(`<time datetime="%s" title="%s">%s</time>`, at.Format(time.RFC3339), at.Format("2 Jan 2006, 15:04:05.000 UTC"), text))
}

// shapes differ in form, not only in colour.
var shapes = map[string]string{
	"pending":   `<circle cx="8" cy="8" r="5.25"/>`,
	"held":      `<circle cx="8" cy="8" r="5.25"/><path d="M6.6 6v4M9.4 6v4"/>`,
	"retrying":  `<path d="M13.25 8A5.25 5.25 0 1 1 11.4 4"/><path d="M11.75 1.6v2.75H9"/>`,
	"dead":      `<circle class="solid" cx="8" cy="8" r="6"/><path class="cut" d="m5.9 5.9 4.2 4.2m0-4.2-4.2 4.2"/>`,
	"published": `<path d="m3.25 8.5 3.25 3.25 6.25-7"/>`,
	"ok":        `<circle class="solid" cx="8" cy="8" r="3.5"/>`,
	"well":      `<circle class="solid" cx="8" cy="8" r="6.5"/><path class="cut" d="m5.1 8.3 2.1 2.1 3.8-4.3"/>`,
	"warn":      `<path class="solid" d="M8 1.75 15 14H1z"/><path class="cut" d="M8 6.25v3.5M8 11.7v.1"/>`,
	"bad":       `<circle class="solid" cx="8" cy="8" r="6.5"/><path class="cut" d="M8 4.75v4M8 11.2v.1"/>`,
	"paused":    `<path d="M5.75 4v8M10.25 4v8"/>`,
}

// icon draws a state. Its word stands beside it.
func icon(state any) template.HTML {
	name := fmt.Sprint(state)
	if name == string(admin.Waiting) {
		name = string(admin.Pending)
	}
	return template.HTML(`<svg class="icon ` + name + `" viewBox="0 0 16 16" aria-hidden="true">` + shapes[name] + `</svg>`)
}

// line is a row of steps in a chart, one for each minute.
type line struct {
	class  string
	edge   bool // it has an edge, not only an area
	values *admin.Series
}

// chart draws the minutes of an hour. Each line is drawn over the one before it.
func chart(label string, lines ...line) template.HTML {
	const high = 40.0
	top := 1e-9
	for _, l := range lines {
		for _, v := range l.values {
			top = max(top, v)
		}
	}
	top *= 1.15
	var b strings.Builder
	fmt.Fprintf(&b, `<svg class="chart" viewBox="0 0 %d %g" preserveAspectRatio="none" role="img" aria-label="%[3]s"><title>%[3]s</title>`,
		admin.RateMinutes, high, template.HTMLEscapeString(label))
	for _, l := range lines {
		var steps strings.Builder
		for i, v := range l.values {
			y := high - v/top*high*.96
			if i == 0 {
				fmt.Fprintf(&steps, "M0 %.1f", y)
			} else {
				fmt.Fprintf(&steps, "V%.1f", y)
			}
			fmt.Fprintf(&steps, "H%d", i+1)
		}
		fmt.Fprintf(&b, `<path class="area %s" d="%sV%gH0z"/>`, l.class, &steps, high)
		if l.edge {
			fmt.Fprintf(&b, `<path class="line %s" d="%s"/>`, l.class, &steps)
		}
	}
	b.WriteString(`</svg>`)
	return template.HTML(b.String())
}
