package report

import (
	"html/template"
	"io"
)

// WriteHTML writes the report as a self-contained HTML page.
func (r Report) WriteHTML(w io.Writer) error {
	return page.Execute(w, struct {
		Report
		Caution  string
		Sections []*section
	}{r, caution, r.sections()})
}

var page = template.Must(template.New("report").Parse(`<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Outbox: measured</title>
<style>
:root{color-scheme:light dark}
body{margin:0 auto;max-width:1080px;padding:24px;font:15px/1.5 system-ui,sans-serif}
@media (prefers-color-scheme:dark){body{background:#0d1117;color:#e6edf3}}
section{overflow-x:auto}
table{border-collapse:collapse;font-variant-numeric:tabular-nums}
td{padding:4px 10px 4px 0;border-bottom:1px solid #8884;text-align:right}
td:first-child,.facts td{text-align:left}
</style>
<h1>Outbox: measured</h1>
<p>Made by <code>{{.Command}}</code>. {{.Caution}}</p>
<table class="facts">
{{range .Environment}}<tr><td>{{.Name}}</td><td>{{.Value}}</td></tr>
{{end}}</table>
{{range .Sections}}<section>
<h2>{{.Title}}</h2>
<p>{{.Text}}</p>
{{.Chart}}<table>
{{range .Rows}}<tr>{{range .}}<td>{{.}}</td>{{end}}</tr>
{{end}}</table>
</section>
{{end}}</html>
`))
