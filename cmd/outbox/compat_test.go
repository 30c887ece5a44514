package main

import (
	"encoding/json"
	"fmt"
	"go/scanner"
	"go/token"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/metrics"
	"github.com/outbox/outbox/migrations"
)

// TestCompatibility fails if the program has lost a line of tools/compat/program.txt. New names
// pass, and `tools/compat/check.sh --update` adds them to that file.
func TestCompatibility(t *testing.T) {
	t.Parallel()
	const file = "../../tools/compat/program.txt"
	baseline, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	found := make(inventory)
	literals := sourceLiterals(t)
	variables := captures(`(?m)^((?:OUTBOX|OTEL)_\w*[A-Z]|DATABASE_URL|NO_COLOR|TRACEPARENT|TRACESTATE)$`, literals)
	for _, name := range variables {
		found.add("variable", name)
	}
	app := &cli.App{}
	found.addCommand(app, newRootCommand(app), append(variables, captures(`(?m) variable (\w+)$`, string(baseline))...))

	// A handler cannot list its routes. To find new ones, try each literal that could be a path.
	paths := captures(`(?m)^route .* /(\S*)$`, string(baseline))
	if *update {
		paths = append(paths, captures(`(?m)^(?:[A-Z]+ )?/?([a-z][a-z0-9-]*(?:[./][a-z0-9-]+)*|)$`, literals)...)
	}
	found.addRunning(t, paths)

	for line := range strings.Lines(string(baseline)) {
		line = strings.TrimSpace(line)
		if line != "" && !found[line] {
			t.Errorf("removed or changed: %s", line)
		}
	}
	if *update && !t.Failed() {
		if err := os.WriteFile(file, []byte(strings.Join(slices.Sorted(maps.Keys(found)), "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// inventory is the set of facts that other programs can rely on. Each fact has a line of its own,
// so that an addition changes no line.
type inventory map[string]bool

func (in inventory) add(words ...string) { in[strings.Join(words, " ")] = true }

// captures returns the distinct values of a pattern's first group.
func captures(pattern, text string) (values []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		values = append(values, match[1])
	}
	slices.Sort(values)
	return slices.Compact(values)
}

// sourceLiterals returns the string literals, one a line, of the packages that read a user's
// variables or serve routes.
func sourceLiterals(t *testing.T) string {
	t.Helper()
	var literals strings.Builder
	repository := os.DirFS("../..")
	for _, folder := range []string{"cmd/outbox", "console", "catalogue", "outboxtest", "internal/tempdb/temppg", "internal/tempdb/testdb"} {
		err := fs.WalkDir(repository, folder, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			source, err := fs.ReadFile(repository, path)
			var s scanner.Scanner
			s.Init(token.NewFileSet().AddFile(path, -1, len(source)), source, nil, 0)
			for {
				_, kind, text := s.Scan()
				if kind == token.EOF {
					break
				}
				if kind == token.STRING {
					literals.WriteString(text[1:len(text)-1] + "\n")
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return literals.String()
}

// addCommand adds a command and its subcommands. It sets each variable in turn to find its flag.
func (in inventory) addCommand(app *cli.App, cmd *cobra.Command, variables []string) {
	cmd.InitDefaultHelpCmd()
	cmd.InitDefaultVersionFlag()
	for _, child := range cmd.Commands() {
		in.addCommand(app, child, variables)
	}
	command := cmd.CommandPath()
	in.add("command", command)
	for _, alias := range cmd.Aliases {
		in.add("command", cmd.Parent().CommandPath(), alias)
	}
	variables = slices.Clone(variables)
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		flag := "flag " + command + " --" + f.Name
		value := f.DefValue
		if _, stated, found := strings.Cut(f.Usage, "(default "); found && value == "" {
			value, _, _ = strings.Cut(stated, ")")
		}
		if flag == "flag outbox migrate sql --to" && value == fmt.Sprint(migrations.Latest) {
			value = "migrations.Latest"
		}
		in.add(flag, fmt.Sprintf("default %q", value))
		if f.Shorthand != "" {
			in.add(flag, "shorthand", "-"+f.Shorthand)
		}
		if c, ok := f.Value.(*flagtype.Choice); ok {
			for _, option := range c.Options {
				in.add(flag, "takes", option)
			}
		}
		variables = append(variables, cli.VariableName(f.Name))
		f.Value = watchedValue{f.Value, func(variable string) { in.add(flag, "variable", variable) }}
	})
	for _, name := range variables {
		cmd.Flags().VisitAll(func(f *pflag.Flag) { f.Changed = false })
		app.Env = map[string]string{name: name}
		if app.ReadEnvironment(cmd) == nil && cmd.PreRunE != nil {
			// PreRunE can read further variables. A rejected variable sets no flag.
			_ = cmd.PreRunE(cmd, nil)
		}
	}
}

// watchedValue reports the text that a flag is set to.
type watchedValue struct {
	pflag.Value
	report func(string)
}

func (v watchedValue) Set(text string) error {
	v.report(text)
	return nil
}

// addRunning starts the program's servers, and adds their metrics, routes and JSON.
func (in inventory) addRunning(t *testing.T, paths []string) {
	t.Helper()
	// Some metrics and fields exist only after a delivery, with a dead letter, or during a pause.
	db := pgtest.Database(t)
	insert(t, db, 2)
	execSQL(t, db, "UPDATE events.outbox SET published_at = now() WHERE id = 1")
	execSQL(t, db, "INSERT INTO events.outbox_group VALUES ('app', 1)")
	execSQL(t, db, "INSERT INTO events.outbox_subscriber (name, group_name, paused_at) VALUES ('app/mail', 'app', now())")
	execSQL(t, db, `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
		SELECT id, 'app/mail', aggregate_type, aggregate_id, false, 10, 'refused', 'infinity' FROM events.outbox WHERE id = 1`)
	serve := func(command, flags string) (url string) {
		r := start(t, db, strings.NewReader(""), strings.Fields(command+" "+flags)...)
		pgtest.Eventually(t, func() error {
			said := r.stdout.String() + r.stderr.String()
			addresses := captures(`(?:"address":"|http://)(127\.0\.0\.1:\d+)`, said)
			if len(addresses) == 0 {
				return fmt.Errorf("outbox %s does not listen: %s", command, said)
			}
			url = "http://" + addresses[0]
			return nil
		})
		in.addRoutes(t, command, url, paths)
		return url
	}

	worker := serve("run", "--sink mail=discard --sink log=discard --admin-addr 127.0.0.1:0")
	in.addMetrics(t, worker+"/metrics")
	for _, path := range []string{"/livez", "/readyz"} {
		_, body := askServer(t, http.MethodGet, worker+path, "")
		in.addFields("json "+path+" ", []byte(body))
	}
	for _, command := range []string{"status", "doctor", "subscriber list", "events list", "events show 1"} {
		in.addFields("json outbox "+command+" ", []byte(outboxOn(t, db, strings.Fields(command+" -o json")...).stdout))
	}
	serve("console", "--addr 127.0.0.1:0")
	receiver := serve("receive", "--listen 127.0.0.1:0")
	const event = `{"specversion": "1.0", "id": "1", "source": "/shop", "type": "Paid", "data": {}}`
	if status, _ := askServer(t, http.MethodPost, receiver, event); status/100 == 2 {
		in.add("route outbox receive POST /")
	}
}

// askServer sends a request, with a CloudEvent unless event is empty.
func askServer(t *testing.T, method, url, event string) (status int, body string) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(event))
	if err != nil {
		t.Fatal(err)
	}
	if event != "" {
		request.Header.Set("Content-Type", "application/cloudevents+json")
	}
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(text)
}

// addRoutes adds the paths whose status or page title differs from that of an unknown path.
func (in inventory) addRoutes(t *testing.T, command, url string, paths []string) {
	t.Helper()
	for _, method := range []string{http.MethodGet, http.MethodPost} {
		answer := func(path string) string {
			status, body := askServer(t, method, url+"/"+path, "")
			return fmt.Sprint(status, captures(`<title>(.*?)</title>`, body))
		}
		unknown := answer("no-such-route")
		if other := answer("nor-this-one"); other != unknown {
			t.Fatalf("outbox %s: every path would count as a route, since unknown paths get %s and %s", command, unknown, other)
		}
		for _, path := range paths {
			if answer(path) != unknown {
				in.add("route outbox", command, method, "/"+path)
			}
		}
	}
}

// addMetrics waits until a scrape has every metric that the collector describes.
func (in inventory) addMetrics(t *testing.T, url string) {
	t.Helper()
	descriptions := make(chan *prometheus.Desc)
	go func() {
		metrics.New().Describe(descriptions)
		close(descriptions)
	}()
	var names []string
	for d := range descriptions {
		names = append(names, captures(`"(outbox_\w+)"`, d.String())...)
	}
	var scrape string
	pgtest.Eventually(t, func() error {
		_, scrape = askServer(t, http.MethodGet, url, "")
		for _, name := range names {
			if !strings.Contains(scrape, "# TYPE "+name+" ") {
				return fmt.Errorf("/metrics lacks %s; if the metric is new, make addRunning cause it", name)
			}
		}
		return nil
	})
	// The last scrape may have seen only some series of a new label.
	_, scrape = askServer(t, http.MethodGet, url, "")
	for _, family := range captures(`(?m)^# TYPE (outbox_.*)$`, scrape) {
		name, kind, _ := strings.Cut(family, " ")
		labels := strings.Join(captures(`(?m)^`+name+`(?:_count)?\{(.*)\}`, scrape), ",")
		// All labels share a line: a new label breaks queries that join two metrics.
		in.add("metric", name, kind, "{"+strings.Join(captures(`(\w+)="`, labels), ",")+"}")
		for _, value := range captures(`((?:kind|outcome|result)="\w+")`, labels) {
			in.add("metric", name, "has", value)
		}
	}
}

// addFields adds the path of each field of a JSON value.
func (in inventory) addFields(path string, value json.RawMessage) {
	var fields map[string]json.RawMessage
	var elements []json.RawMessage
	if json.Unmarshal(value, &fields) != nil && json.Unmarshal(value, &elements) != nil {
		return
	}
	for _, element := range elements {
		in.addFields(path+"[]", element)
	}
	for name, field := range fields {
		in.add(path + "." + name)
		if name != "payload" {
			in.addFields(path+"."+name, field)
		}
	}
}
