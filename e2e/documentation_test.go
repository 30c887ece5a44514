package e2e_test

import (
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lib/words"
)

// fragment is the template that wraps a Go snippet from the documentation in a complete file. It
// declares the names that snippets assume.
const fragment = `package fragment

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/metrics"
	"github.com/outbox/outbox/migrations"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/nats"
	"github.com/outbox/outbox/tracing"
)

type Payment struct{ Amount int }

var (
	invoice        Payment
	book           outbox.Handler
	PaymentOverdue = outbox.Define[Payment]("PaymentOverdue", "invoice")
)

var PaymentSucceeded = outbox.Define[Payment]("PaymentSucceeded", "subscription")

// Queries and AddLedgerEntryParams stand in for the output of sqlc.
type Queries interface {
	WithTx(pgx.Tx) Queries
	MarkPaid(context.Context, int64) error
	AddLedgerEntry(context.Context, AddLedgerEntryParams) error
}

type AddLedgerEntryParams struct {
	Subscription string
	Amount       int64
}

var queries Queries

func sendReceipt(ctx context.Context, id uuid.UUID, p Payment) error { return nil }

func mailReceipt(ctx context.Context, e *outbox.Event, p Payment) error { return nil }

func operatorName(*http.Request) string { return "" }

func _(
	ctx context.Context, databaseURL string, pool *pgxpool.Pool, tx pgx.Tx, db *sql.DB,
	worker *outbox.Worker, mux *http.ServeMux, subscriptionID, reportID uuid.UUID,
) (err error) {
	{
//line %s:%d
%s
	}
	return nil
}
`

// TestDocumentedCode type-checks every Go snippet in README.md and docs/. Unused declarations are
// allowed. A snippet may instead be an excerpt of a program in examples/, which is compiled there.
// TestPage in outboxtest runs the snippets of docs/testing.md, and TestDocumentedTutorial builds
// and runs those of docs/tutorial.md, which import each other.
func TestDocumentedCode(t *testing.T) {
	t.Parallel()
	pages, err := filepath.Glob("../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	files := token.NewFileSet()
	packages := importer.ForCompiler(files, "gc", exported(t))
	examples := exampleSources(t)
	pieces := 0
	for _, page := range append(pages, "../README.md") {
		if page == "../docs/testing.md" || page == "../docs/tutorial.md" {
			continue
		}
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		rest := string(text)
		line := 1
		for {
			before, block, found := strings.Cut(rest, "\n```go\n")
			if !found {
				break
			}
			line += strings.Count(before, "\n") + 2
			piece, after, _ := strings.Cut(block, "\n```\n")
			source := fmt.Sprintf("//line %s:%d\n%s", page, line, piece)
			if !strings.HasPrefix(piece, "package ") {
				source = fmt.Sprintf(fragment, page, line, piece)
			}
			line += strings.Count(piece, "\n") + 2
			rest = after
			pieces++
			if strings.Contains(examples, words.SingleSpaced(piece)) {
				continue
			}

			file, err := parser.ParseFile(files, "", source, parser.SkipObjectResolution)
			if err != nil {
				t.Error(err)
				continue
			}
			config := types.Config{Importer: packages, Error: func(err error) {
				if e, ok := errors.AsType[types.Error](err); !ok || !e.Soft { // soft: declared and not used
					t.Error(err)
				}
			}}
			// Config.Error has already reported the errors.
			_, _ = config.Check(page, files, []*ast.File{file}, nil)
		}
	}
	if pieces < 10 {
		t.Errorf("found only %d pieces of Go", pieces)
	}
}

// The page shows the example's configuration, with which the Makefile runs sqlc.
func TestDocumentedSqlcConfiguration(t *testing.T) {
	t.Parallel()
	shown := documented.Code(t, "../docs/publishing.md")["Add Outbox to your service"]["yaml"]
	want := documented.Read(t, "../examples/adopting/sqlc.yaml")
	if shown != want {
		t.Errorf("the page shows:\n%s\nbut the example has:\n%s", shown, want)
	}
}

// exampleSources returns the Go files of the programs in examples/ as one single-spaced text.
func exampleSources(t *testing.T) string {
	t.Helper()
	var paths []string
	for _, pattern := range []string{"../examples/*/*.go", "../examples/internal/recipes/*.go"} {
		found, err := filepath.Glob(pattern)
		if err != nil {
			t.Fatal(err)
		}
		paths = append(paths, found...)
	}
	var sources strings.Builder
	for _, path := range paths {
		source, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		sources.Write(source)
	}
	return words.SingleSpaced(sources.String())
}

// exported finds the compiled packages that the documentation may import.
func exported(t *testing.T) func(path string) (io.ReadCloser, error) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", "-C", "..", "list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}",
		".", "./admin", "./asynqarchive", "./catalogue", "./console", "./inbox", "./metrics", "./migrations", "./sink", "./sink/nats", "./tracing", "os/signal", "testing",
		"github.com/prometheus/client_golang/prometheus/promhttp").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	compiled := make(map[string]string)
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		compiled[path] = file
	}
	return func(path string) (io.ReadCloser, error) {
		if compiled[path] == "" {
			return nil, fmt.Errorf("no package %s: add it to go list", path)
		}
		return os.Open(compiled[path])
	}
}
