package report

import (
	"fmt"
	"html/template"
	"math"
	"strings"
)

// chartHead is a format string that takes the height and the title. It includes the styles, because
// Markdown embeds the chart as an image, which inherits none.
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

// Bar is one value in a chart.
type Bar struct {
	Series int // an index into the chart's series
	Value  float64
	Text   string
}

// BarGroup is a set of bars that share a scale.
type BarGroup struct {
	Label string
	Bars  []Bar
}

// BarChart returns an SVG with up to three series. Each group is scaled so that its longest bar has
// the full width.
func BarChart(title string, series []string, groups []BarGroup) string {
	const (
		left   = 300
		length = 360
	)
	escape := template.HTMLEscapeString
	var b strings.Builder
	bar := func(series, x, y int, width float64, text string) {
		fmt.Fprintf(&b, `<rect class="series%d" x="%d" y="%d" width="%.1f" height="16"/>`, series, x, y, width)
		fmt.Fprintf(&b, `<text x="%.1f" y="%d">%s</text>`+"\n", float64(x)+width+6, y+13, escape(text))
	}
	for i, name := range series {
		bar(i, left+100*i, 8, 16, name)
	}
	y := 40
	for _, g := range groups {
		fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="end">%s</text>`+"\n", left-10, y+4+9*len(g.Bars), escape(g.Label))
		longest := math.SmallestNonzeroFloat64
		for _, one := range g.Bars {
			longest = max(longest, one.Value)
		}
		for _, one := range g.Bars {
			bar(one.Series, left, y, length*one.Value/longest, one.Text)
			y += 18
		}
		y += 10
	}
	return fmt.Sprintf(chartHead, y, escape(title)) + b.String() + "</svg>\n"
}

// Chart draws the first figure of each workload above its floor (baseline). It returns "" if no
// workload has a floor.
func (s *section) Chart() template.HTML {
	var groups []BarGroup
	for _, r := range s.results {
		if f := r.Figures[0]; f.Ratio != 0 {
			groups = append(groups, BarGroup{label(r), []Bar{{0, f.Value, Number(f.Unit, f.Value)}, {1, f.Floor, Number(f.Unit, f.Floor)}}})
		}
	}
	if len(groups) == 0 {
		return ""
	}
	return template.HTML(BarChart(s.Title+": outbox and floor", []string{"outbox", "floor"}, groups))
}
