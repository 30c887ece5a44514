package report

import (
	"fmt"
	"html/template"
	"math"
	"strings"
)

// chartHead is a format string that takes the height and the title.
const chartHead = `<svg xmlns="http://www.w3.org/2000/svg" class="chart" viewBox="0 0 760 %d" role="img">
<title>%s</title>
<style>
.chart{--ink:#1f2328;--paper:#fff;--outbox:#0b63ce;--floor:#8a929b;max-width:760px;font:13px system-ui,sans-serif}
@media (prefers-color-scheme:dark){.chart{--ink:#e6edf3;--paper:#0d1117;--outbox:#6cb0ff;--floor:#737b84}}
.chart text{fill:var(--ink)}
.chart .paper{fill:var(--paper)}
.chart .series0{fill:var(--outbox)}
.chart .series1{fill:var(--floor)}
.chart .series2{fill:#d9922e}
</style>
<rect class="paper" width="760" height="100%%"/>
`

// Chart draws the first figure of each workload above its floor (baseline). The longer bar of each
// pair has the full width. Chart returns "" if no workload has a floor.
func (s *section) Chart() template.HTML {
	const (
		left   = 300
		length = 360
		top    = 40
	)
	escape := template.HTMLEscapeString
	var b strings.Builder
	bar := func(series, x, y int, width float64, text string) {
		fmt.Fprintf(&b, `<rect class="series%d" x="%d" y="%d" width="%.1f" height="16"/>`, series, x, y, width)
		fmt.Fprintf(&b, `<text x="%.1f" y="%d">%s</text>`+"\n", float64(x)+width+6, y+13, escape(text))
	}
	for series, name := range []string{"outbox", "floor"} {
		bar(series, left+100*series, 8, 16, name)
	}
	y := top
	for _, r := range s.results {
		f := r.Figures[0]
		if f.Ratio == 0 {
			continue
		}
		fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="end">%s</text>`+"\n", left-10, y+22, escape(label(r)))
		longest := max(math.SmallestNonzeroFloat64, f.Value, f.Floor)
		for series, value := range []float64{f.Value, f.Floor} {
			bar(series, left, y, length*value/longest, Number(f.Unit, value))
			y += 18
		}
		y += 10
	}
	if y == top {
		return ""
	}
	return template.HTML(fmt.Sprintf(chartHead, y, escape(s.Title+": outbox and floor")) + b.String() + "</svg>\n")
}
