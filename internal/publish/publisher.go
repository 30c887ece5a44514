package publish

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/pgnames"
)

// defaultPublisher names the publisher if the connection cannot be inspected, as with database/sql.
var defaultPublisher = strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe")

// publisherOn returns the application_name of the connection behind db, if that is known without a
// round trip. It ignores the name of a worker's own connections, which does not identify the
// service.
func publisherOn(db Querier) (name string) {
	name = defaultPublisher
	// Conn is not a method of outbox.Tx, so a mock may panic there, or return an empty connection.
	defer func() { _ = recover() }()
	conn, _ := db.(*pgx.Conn)
	if tx, ok := db.(interface{ Conn() *pgx.Conn }); ok {
		conn = tx.Conn()
	}
	if conn == nil { // This is usual for a pool, and a recovered panic would be slow.
		return name
	}
	if own := conn.PgConn().ParameterStatus("application_name"); own != "" && !strings.HasPrefix(own, pgnames.Application) {
		return own
	}
	return name
}
