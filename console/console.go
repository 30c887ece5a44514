// Package console is the page on which operators see whether an outbox is healthy, and act if it is
// not. `outbox run --admin-addr` and `outbox console` serve it, and a service can mount it behind
// its own log-in:
//
//	c, err := console.New(console.Config{DB: pool, Actions: true, User: nameOfUser})
//	mux.Handle("/ops/outbox/", http.StripPrefix("/ops/outbox", requireOperator(c)))
//
// It works under any prefix. It has no log-in of its own: whoever reaches the handler may read the
// events.
package console

import (
	"bytes"
	"context"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"errors"
	"fmt"
	"html/template"
	"net/http"
	"path"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"
)

// Payloads says who sees the payloads of events.
type Payloads string

// The choices of [Config].Payloads.
const (
	// PayloadsShown shows them. The default.
	PayloadsShown Payloads = "shown"
	// PayloadsAsked shows one if somebody asks for it, and logs who did.
	PayloadsAsked Payloads = "asked"
	// PayloadsHidden never shows them.
	PayloadsHidden Payloads = "hidden"
)

// Config configures a [Console]. DB is required.
type Config struct {
	// DB is the database. A page takes one connection for some milliseconds. With a role that may
	// only read, the console can only show: see docs/roles.md.
	DB *pgxpool.Pool
	// Actions lets people retry, resend and discard events, pause subscribers, replay events to
	// them, and cancel scheduled events. Defaults to false: the console is read-only.
	Actions bool
	// Payloads says who sees payloads. Defaults to [PayloadsShown].
	Payloads Payloads
	// Label stands beside the name of the database, such as "production".
	Label string
	// User returns who sent a request. The database and the log keep the name with each action.
	// Defaults to the user of HTTP basic authentication, or else the address.
	User func(*http.Request) string
	// Version is the program's version, for the foot of the page.
	Version string
	// Log gets a line for each action, with who did it. The zero value logs nothing.
	Log zerolog.Logger
}

// Console is an [http.Handler]. Make one with [New].
type Console struct {
	cfg       Config
	overview  overviewCache
	diagnoses diagnosisCache
	origin    *http.CrossOriginProtection
}

// New returns a console, or everything that is wrong with cfg.
func New(cfg Config) (*Console, error) {
	var errs []error
	if cfg.DB == nil {
		errs = append(errs, errors.New("console: set DB"))
	}
	switch cfg.Payloads {
	case "":
		cfg.Payloads = PayloadsShown
	case PayloadsShown, PayloadsAsked, PayloadsHidden:
	default:
		errs = append(errs, errors.New("console: Payloads must be shown, asked or hidden"))
	}
	if cfg.User == nil {
		cfg.User = userOf
	}
	return &Console{cfg: cfg, origin: http.NewCrossOriginProtection()}, errors.Join(errs...)
}

func userOf(r *http.Request) string {
	if user, _, ok := r.BasicAuth(); ok && user != "" {
		return user
	}
	return r.RemoteAddr
}

// pageTimeout is how long the database may take for one page.
const pageTimeout = 15 * time.Second

// policy lets a page load only what this handler serves, and nobody else frame it.
const policy = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; frame-ancestors 'self'; base-uri 'none'"

//go:embed templates/*.html
var templateFiles embed.FS

//go:embed styles/*.css
var styleFiles embed.FS

// css has the files of styles/ in the order of their names, so base.css comes first.
var css = func() (all []byte) {
	entries, _ := styleFiles.ReadDir("styles") // Embedded files cannot fail.
	for _, entry := range entries {
		content, _ := styleFiles.ReadFile("styles/" + entry.Name())
		all = append(all, content...)
	}
	return all
}()

//go:embed console.js
var js []byte

// favicon is a box that something leaves.
const favicon = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16"><rect width="16" height="16" rx="4" fill="#18181d"/><path d="M4 9v3h8V9M8 10V3.5M5.5 6 8 3.5 10.5 6" fill="none" stroke="#fff" stroke-width="1.5" stroke-linecap="round" stroke-linejoin="round"/></svg>`

// assets names the version of both files, so that browsers keep them until they change.
var assets = func() string {
	sum := sha256.Sum256(append(append([]byte{}, css...), js...))
	return hex.EncodeToString(sum[:6])
}()

var templates = template.Must(template.New("").Funcs(functions).ParseFS(templateFiles, "templates/*.html"))

// page is what a template shows.
type page interface{ head() *frame }

// frame is what every page has.
type frame struct {
	Title, At     string // At is its place in the navigation
	Root          string // the way up to the console, from a page that is not found
	DB, Label     string
	ReadOnly      bool
	SearchesData  bool // the search box takes a value in the data
	Every         int  // seconds between updates; 0: it stays as it is
	Now           time.Time
	Assets        string
	Version       string
	SchemaVersion int
}

func (f *frame) head() *frame { return f }

// ServeHTTP serves the pages. Each is one level deep, and every link is relative, so that the
// console works under any prefix, also behind a proxy that removes it.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	if r.URL.Path == "" { // the prefix without its slash, where relative links would lead elsewhere
		original, _, _ := strings.Cut(r.RequestURI, "?")
		h.Set("Location", path.Base(original)+"/")
		w.WriteHeader(http.StatusPermanentRedirect)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), pageTimeout)
	defer cancel()
	ctx, stopWatch := c.watchDatabase(ctx, r)
	defer stopWatch()
	r = r.WithContext(ctx)
	var err error
	switch name := strings.TrimPrefix(r.URL.Path, "/"); {
	case r.Method == http.MethodPost && name == "act":
		err = c.act(w, r)
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		err = &refusal{http.StatusMethodNotAllowed, "This page is read-only", nothingChanged}
	case name == "console.css":
		serveAsset(w, r, "text/css; charset=utf-8", css)
	case name == "icon.svg":
		serveAsset(w, r, "image/svg+xml", []byte(favicon))
	case name == "console.js":
		serveAsset(w, r, "text/javascript; charset=utf-8", js)
	default:
		err = c.showPage(w, r, name)
	}
	if err != nil {
		c.fail(w, r, err)
	}
}

func (c *Console) showPage(w http.ResponseWriter, r *http.Request, name string) error {
	switch name {
	case "":
		return c.showOverview(w, r)
	case "subscriber":
		return c.showSubscriber(w, r)
	case "failures":
		return c.showFailures(w, r)
	case "events":
		return c.showEvents(w, r)
	case "event":
		return c.showEvent(w, r)
	case "scheduled":
		return c.showScheduled(w, r)
	case "catalogue":
		return c.showCatalogue(w, r)
	case "replay":
		return c.showReplay(w, r)
	case "confirm":
		return c.confirm(w, r)
	case "action":
		return c.showAction(w, r)
	}
	return &refusal{http.StatusNotFound, "There is no such page", "The overview has links to all of them."}
}

func serveAsset(w http.ResponseWriter, r *http.Request, kind string, content []byte) {
	w.Header().Set("Content-Type", kind)
	if r.URL.RawQuery == assets {
		w.Header().Set("Cache-Control", "max-age=31536000, immutable")
	}
	_, _ = w.Write(content) // a browser that went away needs nothing
}

// render writes a page. It is made in memory first, so that an error is not half a page.
func (c *Console) render(w http.ResponseWriter, name string, status int, p page) error {
	f := p.head()
	f.Label = c.cfg.Label
	f.ReadOnly = !c.cfg.Actions
	f.SearchesData = c.cfg.Payloads != PayloadsHidden
	f.Assets = assets
	f.Version = c.cfg.Version
	f.DB = c.cfg.DB.Config().ConnConfig.Database
	if f.Now.IsZero() {
		f.Now = time.Now().UTC()
	}
	if o := c.overview.last(); o != nil {
		f.DB = o.Database
		f.SchemaVersion = o.SchemaVersion
	}
	var text bytes.Buffer
	if err := templates.ExecuteTemplate(&text, name, p); err != nil {
		return err
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(status)
	_, _ = directions.WriteString(w, text.String()) // a browser that went away needs nothing
	return nil
}

// directions shows the characters that change the direction of a text. Else a type or an error
// could read as another one, and so could what stands behind it.
var directions = func() *strings.Replacer {
	var pairs []string
	for _, r := range "\u200e\u200f\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069" {
		pairs = append(pairs, string(r), fmt.Sprintf(`\u%04x`, r))
	}
	return strings.NewReplacer(pairs...)
}()
