package publish

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/pgnames"
)

// publisher describes the connection that publishes an event, as far as that is known without a
// round trip.
type publisher struct {
	name   string // the connection's application_name, or the executable's name
	isUTF8 bool   // whether the server encoding is known to be UTF-8
}

// defaultPublisher is used when the connection cannot be inspected, as with database/sql.
var defaultPublisher = publisher{name: strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe")}

// publisherOn inspects the connection behind db. It ignores the application_name of a worker's own
// connections, because that name does not identify the service.
func publisherOn(db Querier) (p publisher) {
	p = defaultPublisher
	// Conn is not a method of outbox.Tx, so a mock may panic there, or return an empty connection.
	defer func() { _ = recover() }()
	conn, _ := db.(*pgx.Conn)
	if tx, ok := db.(interface{ Conn() *pgx.Conn }); ok {
		conn = tx.Conn()
	}
	if conn == nil { // This is usual for a pool, and a recovered panic would be slow.
		return p
	}
	if name := conn.PgConn().ParameterStatus("application_name"); name != "" && !strings.HasPrefix(name, pgnames.Application) {
		p.name = name
	}
	p.isUTF8 = conn.PgConn().ParameterStatus("server_encoding") == "UTF8"
	return p
}

// applyTo records the publisher's name in r.
//
// It also omits a non-ASCII key of Definition.Message from the metadata, unless the database is
// known to use UTF-8. Definitions accept any key, so storing the key must not make the insert fail.
func (p publisher) applyTo(r *Row) {
	meta := &r.envelope.Metadata
	meta.Publisher = p.name
	if !p.isUTF8 && !r.hasOwnKey && Multibyte(meta.AggregateKey) {
		meta.AggregateKey = ""
	}
}
