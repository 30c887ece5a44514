package outbox

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/insert"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// publisher is what a connection tells about itself without a round trip.
type publisher struct {
	name    string // its application_name, or the program's
	unicode bool   // the database is known to store any character
}

// program is the publisher of a connection that tells nothing.
var program = publisher{name: strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe")}

// publisherOn passes over the names of a worker's connections, which say nothing about the service.
func publisherOn(db Querier) publisher {
	conn, _ := db.(*pgx.Conn)
	if tx, ok := db.(interface{ Conn() *pgx.Conn }); ok {
		conn = tx.Conn()
	}
	p := program
	if conn == nil {
		return p
	}
	if name := conn.PgConn().ParameterStatus("application_name"); name != "" && !strings.HasPrefix(name, pgnames.Application) {
		p.name = name
	}
	p.unicode = conn.PgConn().ParameterStatus("server_encoding") == "UTF8"
	return p
}

// complete names the publisher in the row of m. It leaves out a definition's key that the database
// might refuse, because a definition takes any key.
func (p publisher) complete(r *row, m Message) {
	meta := &r.envelope.Metadata
	meta.Publisher = p.name
	if !p.unicode && m.AggregateKey == "" && insert.Multibyte(meta.AggregateKey) {
		meta.AggregateKey = ""
	}
}
