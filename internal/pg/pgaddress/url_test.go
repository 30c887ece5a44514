package pgaddress_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/pg/pgaddress"
)

func TestTranslate(t *testing.T) {
	t.Parallel()
	const place = "://app:a?b+c@db.test/billing"
	for _, c := range []struct{ scheme, options, want string }{
		{"postgres", "schema=public&pgbouncer=true&connection_limit=5", "default_query_exec_mode=exec"},
		{"postgres", "sslaccept=strict&sslmode=require&sslcert=ca.pem", "sslrootcert=ca.pem&sslmode=verify-full"},
		{"postgres", "sslmode=verify-full&sslaccept=accept_invalid_certs&ssl=false", "sslmode=verify-full"},
		{"postgres", "sslmode=no-verify", "sslmode=require"},
		{"postgres", "password=a+b&work_mem=1MB&ssl=true", "password=a+b&work_mem=1MB&ssl=true"},
		{"postgres", "sslmod=require&pool=5?sslmode=require", "sslmod=require&pool=5?sslmode=require"},
		{"postgres", "sslmode=require&supa=base-pooler.x&uselibpqcompat=true", "sslmode=require"},
		{"postgis", "pool=5&encoding=unicode&username=ann", "user=ann"},
		{"pdo-pgsql", "serverVersion=15&charset=utf8", ""},
		{"postgresql+asyncpg", "ssl=verify-ca", "sslmode=verify-ca"},
		{"postgresql+psycopg2", "host=a:1&host=b:2", "host=a,b&port=1,2"},
		{"postgresql+psycopg2", "host=a:1&host=b", "host=a,b&port=1,"},
		{"jdbc:postgresql", "ssl", "sslmode=verify-full"},
		{"jdbc:postgresql", "sslmode=VERIFY-CA&ssl=true", "sslmode=verify-ca"},
		{"jdbc:postgresql", "ssl=true&sslfactory=org.postgresql.ssl.NonValidatingFactory", "sslmode=require"},
		{"jdbc:postgresql", "options=-c+a.b=1&channelBinding=require", "options=-c%20a.b%3D1&channel_binding=require"},
		{"jdbc:postgresql", "targetServerType=primary&currentSchema=a", "target_session_attrs=read-write"},
	} {
		got, err := pgaddress.Translate(c.scheme + place + "?" + c.options)
		if err != nil || got != strings.TrimSuffix("postgres"+place+"?"+c.want, "?") {
			t.Errorf("%+v: %s, %v", c, got, err)
		}
	}
}

// Translate must not change the meaning of a URL that pgx already fully understands.
func FuzzTranslate(f *testing.F) {
	for _, options := range []string{"ssl=true&sslmode=disable", "sslmode=verify-full&ssl=true", "host=a&host=b&password=a+b&", "pool=5"} {
		f.Add(options)
	}
	meaning := func(c *pgconn.Config) string {
		return fmt.Sprintln(c.Host, c.Port, c.User, c.Password, c.Database, c.RuntimeParams, len(c.Fallbacks),
			c.TLSConfig != nil, c.TLSConfig != nil && c.TLSConfig.InsecureSkipVerify)
	}
	f.Fuzz(func(t *testing.T, options string) {
		// Remove slashes, so that no option names a file path.
		address := "postgres://app@db.test/billing?" + strings.ReplaceAll(options, "/", "")
		translated, refused := pgaddress.Translate(address)
		want, err := pgconn.ParseConfig(address)
		if err != nil || len(want.RuntimeParams) > 0 || strings.Contains(want.Host, ":") {
			return
		}
		if got, err := pgconn.ParseConfig(translated); refused != nil || err != nil || meaning(got) != meaning(want) {
			t.Errorf("%s: %v, %v", translated, refused, err)
		}
	})
}
