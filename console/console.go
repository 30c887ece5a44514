// Package console is a web interface in which operators check the health of an outbox and fix
// failed deliveries. `outbox run --admin-addr` and `outbox console` serve it. A service can also
// mount it under any path prefix, for the users that [Config].User names:
//
//	c, err := console.New(console.Config{DB: pool, Actions: true, User: operatorName})
//	mux.Handle("/ops/outbox/", http.StripPrefix("/ops/outbox", c))
//
// Pages are rendered on the server from the results of the packages in internal/operate, and use
// their terms. A delivery (admin.Part) is one event for one subscriber. An action is a change that
// an operator requests, such as a retry. The overview is the status report of the whole outbox.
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
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/logging"
)

// Payloads controls whether the console shows event payloads.
type Payloads string

// The values of [Config.Payloads].
const (
	// PayloadsShown always shows payloads. It is the default.
	PayloadsShown Payloads = "shown"
	// PayloadsAsked shows a payload only on request, and logs the user who requested it.
	PayloadsAsked Payloads = "asked"
	// PayloadsHidden never shows payloads.
	PayloadsHidden Payloads = "hidden"
)

// Config configures a [Console]. DB is required. Without User or CallersAuthenticated, the console
// responds to every request with 503.
type Config struct {
	// DB is the pool of the outbox's database. Rendering a page uses one connection for a few
	// milliseconds. A read-only role can view pages but not run actions: see
	// https://github.com/outbox/outbox/blob/main/docs/roles.md#viewer
	//
	// If a page waits for more than a second, a second connection checks for a locked table. If the
	// pool is full, that connection is opened outside it. A pool from pgxpool.New2 does not allow
	// that, so the page then reports only that the pool is full.
	DB *pgxpool.Pool
	// Actions lets users retry, resend, withdraw and discard events, pause subscribers, replay
	// events to them, and cancel scheduled events. Defaults to false: the console is read-only.
	Actions bool
	// Payloads controls whether payloads are shown. Defaults to [PayloadsShown].
	Payloads Payloads
	// Label is shown next to the database name, for example "production". Defaults to no label.
	Label string
	// User returns the name of the operator who sent a request, or "" to refuse it with 403. The
	// name is recorded with each action, in the database and the log.
	User func(*http.Request) string
	// CallersAuthenticated declares that your program lets only operators reach the console. User
	// then defaults to the HTTP basic authentication user, or else the client's network address.
	CallersAuthenticated bool
	// Version is the version shown in the page footer. Defaults to none.
	Version string
	// Log receives a line for each action, with the user's name. By default, only warnings are
	// logged, to slog.Default().
	Log zerolog.Logger
}

// Console is an [http.Handler] that serves the web interface. Create one with [New].
type Console struct {
	cfg       Config
	overview  overviewCache
	diagnoses diagnosisCache
	live      livePages
	origin    *http.CrossOriginProtection
	logNoUser sync.Once
}

// New returns a console. If cfg is invalid, the error lists every problem.
func New(cfg Config) (*Console, error) {
	cfg.Log = logging.OrDefault(cfg.Log)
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
	if cfg.User == nil && cfg.CallersAuthenticated {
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

// pageTimeout limits the database queries of one page.
const pageTimeout = 15 * time.Second

// mayScanOn reports whether a list or search whose page is not full may take another step. It
// keeps two thirds of [pageTimeout] for that step, and for the rest of the page.
func mayScanOn(ctx context.Context) bool {
	deadline, _ := ctx.Deadline()
	return time.Until(deadline) > pageTimeout*2/3
}

// contentSecurityPolicy restricts pages to same-origin resources, and forbids framing by other
// origins.
const contentSecurityPolicy = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; frame-ancestors 'self'; base-uri 'none'"

//go:embed templates/*.html
var templateFiles embed.FS

//go:embed styles/*.css
var styleFiles embed.FS

// css is the concatenation of the files in styles/, sorted by name so that base.css comes first.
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

// favicon shows an arrow leaving a tray.
const favicon = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16"><rect width="16" height="16" rx="4" fill="#18181d"/><path d="M4 9v3h8V9M8 10V3.5M5.5 6 8 3.5 10.5 6" fill="none" stroke="#fff" stroke-width="1.5" stroke-linecap="round" stroke-linejoin="round"/></svg>`

// assetsVersion is a hash of the style sheet and the script. Asset URLs include it, so browsers can
// cache the assets until they change.
var assetsVersion = func() string {
	sum := sha256.Sum256(append(append([]byte{}, css...), js...))
	return hex.EncodeToString(sum[:6])
}()

var templates = template.Must(template.New("").Funcs(templateFuncs).ParseFS(templateFiles, "templates/*.html"))

// page is the data of a page template. Each page type implements it by embedding [layout].
type page interface{ pageLayout() *layout }

// layout is the data of the header and footer that all pages share (templates/layout.html).
type layout struct {
	Title          string
	Section        string // the highlighted navigation entry
	Root           string // the relative path to the console's root, for errors at nested URLs
	Conflict       string // the result of [conflictWarning]
	DB, Label      string
	ReadOnly       bool
	SearchesData   bool // whether the search box can search payloads
	RefreshSeconds int  // the auto-refresh interval; 0 disables it
	Now            time.Time
	AssetsVersion  string
	Version        string
	SchemaVersion  int
}

func (l *layout) pageLayout() *layout { return l }

// ServeHTTP serves the console. All pages are one path segment deep and all links are relative, so
// the console works under any prefix, even behind a proxy that strips it.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")

	if c.cfg.User == nil {
		const reason = "the console admits nobody: set User in its console.Config, or CallersAuthenticated if the program authenticates callers itself"
		c.logNoUser.Do(func() { c.cfg.Log.Warn().Str("address", r.RemoteAddr).Str("error", reason).Msg("console_refused") })
		http.Error(w, reason, http.StatusServiceUnavailable)
		return
	}
	if c.cfg.User(r) == "" {
		http.Error(w, "log in as an operator to use the console", http.StatusForbidden)
		return
	}

	// Add the prefix's trailing slash, which relative links depend on.
	if original, _, _ := strings.Cut(r.RequestURI, "?"); r.URL.Path == "" && !strings.HasSuffix(original, "/") {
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
	switch name := pageName(r); {
	case r.Method == http.MethodPost && name == "act":
		err = c.act(w, r)
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		err = &pageError{http.StatusMethodNotAllowed, "This page is read-only", nothingChanged}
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
		c.showError(w, r, err)
	}
}

// pageName returns "" for the overview. A service may have stripped the slash with its prefix.
func pageName(r *http.Request) string { return strings.TrimPrefix(r.URL.Path, "/") }

func (c *Console) showPage(w http.ResponseWriter, r *http.Request, name string) error {
	switch name {
	case "":
		return c.showOverview(w, r)
	case "subscriber":
		return c.live.show(w, r, c.showSubscriber)
	case "failures":
		return c.showFailures(w, r)
	case "events":
		return c.showEvents(w, r)
	case "event":
		return c.live.show(w, r, c.showEvent)
	case "scheduled":
		return c.showScheduled(w, r)
	case "catalogue":
		return c.showCatalogue(w, r)
	case "replay":
		return c.showReplay(w, r)
	case "confirm":
		return c.confirm(w, r)
	case "act":
		return errFormLost
	case "withdrawal":
		return c.showWithdrawal(w, r)
	case "action":
		return c.live.show(w, r, c.showAction)
	}
	return &pageError{http.StatusNotFound, "There is no such page", "The overview has links to all of them."}
}

func serveAsset(w http.ResponseWriter, r *http.Request, contentType string, content []byte) {
	w.Header().Set("Content-Type", contentType)
	if r.URL.RawQuery == assetsVersion {
		w.Header().Set("Cache-Control", "max-age=31536000, immutable")
	}
	_, _ = w.Write(content) // A write fails only if the client has disconnected.
}

// render fills in the layout and writes the page. It buffers the output, so that a template error
// does not leave a partial page.
func (c *Console) render(w http.ResponseWriter, name string, status int, p page) error {
	common := p.pageLayout()
	common.Label = c.cfg.Label
	common.ReadOnly = !c.cfg.Actions
	common.SearchesData = c.cfg.Payloads != PayloadsHidden
	common.AssetsVersion = assetsVersion
	common.Version = c.cfg.Version
	common.DB = c.cfg.DB.Config().ConnConfig.Database
	if common.Now.IsZero() {
		common.Now = time.Now().UTC()
	}
	if o := c.overview.last(); o != nil {
		common.DB = o.Database
		common.SchemaVersion = o.SchemaVersion
	}

	var text bytes.Buffer
	if err := templates.ExecuteTemplate(&text, name, p); err != nil {
		return err
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(status)
	// A write fails only if the client has disconnected.
	_, _ = bidiEscaper.WriteString(w, text.String())
	return nil
}

// bidiEscaper replaces Unicode bidirectional control characters with visible escapes. An event type
// or an error could otherwise use them to disguise itself and the text that follows.
var bidiEscaper = func() *strings.Replacer {
	var pairs []string
	for _, r := range "\u200e\u200f\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069" {
		pairs = append(pairs, string(r), fmt.Sprintf(`\u%04x`, r))
	}
	return strings.NewReplacer(pairs...)
}()
