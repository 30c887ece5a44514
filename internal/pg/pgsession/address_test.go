package pgsession_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/pg/pgsession"
)

const plain = "postgres://app:sesame@db.test:6432/billing?sslmode=disable"

var (
	ordinary = []string{
		plain, `"` + plain + `"`, `'` + plain + `'`, " " + plain + "\r\n", "\ufeff" + plain, plain + "&application_name=a@b",
		`"host=db.test port=6432 user=app password=sesame dbname=billing"`, "POSTGRES://app:sesame@db.test:6432/billing",
		"jdbc:postgresql://db.test:6432/billing?user=app&password=sesame",
	}
	misleading = []string{
		`"` + plain, "`" + plain + "`", "“" + plain + "”", "<" + plain + ">", "DATABASE_URL=" + plain, "dbname=" + plain,
		"psql '" + plain + "'", "mysql://app:sesame@db.test/billing?a=b",
		"app:sesame@db.test/billing?a=b", "postgres://app:12/sesame@db.test/billing", "postgres://app:open@sesame@db.test/billing",
		"postgres://app:a@b/sesame@db.test/billing", "postgres://app:sesame%zz@db.test/billing", "postgres://app:sesame/billing",
		"host=db.test;password=sesame", "Host=db.test;Password=sesame", "host=db.test password=open sesame", "user= password=sesame",
		"postgres://db.test/billing?sslmode=disable;password=sesame", "postgres://db.test/billing?connect_timeout=1?password=sesame",
		"postgres://db.test/billing&password=sesame", "postgres://db.test/billing?Password=sesame", `""`,
		"postgres://app:12/sesame@db.test", "postgres://app:/sesame@db.test", "postgres://app:a@b/sesame@db.test:5432",
		"postgres://app:12/sesame@db.test/billing@eu", "postgres://app:a@b/sesame@db.test/billing@eu",
	}
)

func TestParseAddress(t *testing.T) {
	t.Parallel()
	for _, address := range ordinary {
		config, err := pgsession.ParseAddress(address)
		if err != nil {
			t.Errorf("%q: %v", address, err)
		} else if c := config.ConnConfig; fmt.Sprint(c.Host, c.Port, c.User, c.Password, c.Database) != "db.test6432appsesamebilling" {
			t.Errorf("%q is read as %+v", address, c.Config)
		}
	}
	for _, address := range misleading {
		if _, err := pgsession.ParseAddress(address); err == nil || strings.Contains(err.Error(), "sesame") {
			t.Errorf("%q: error %v, want one without the password", address, err)
		}
	}
}

func TestDatabaseNameWithAt(t *testing.T) {
	t.Parallel()
	for _, address := range []string{
		"postgres://db.test/billing@eu", "postgres://app@db.test/billing@eu", "postgres://app@db.test:5432/billing@eu",
		"postgres://app:sesame@db.test:5432/billing@eu?sslmode=disable", "postgres://db.test:5432/billing%40eu",
		"jdbc:postgresql://db.test:5432/billing@eu?user=app&password=sesame",
	} {
		config, err := pgsession.ParseAddress(address)
		if err != nil {
			t.Errorf("%q: %v", address, err)
		} else if c := config.ConnConfig; c.Host != "db.test" || c.Database != "billing@eu" {
			t.Errorf("%q is read as host %q and database %q", address, c.Host, c.Database)
		}
	}
}

// Whatever text surrounds a URL, its password must never end up in another field.
func FuzzParseAddress(f *testing.F) {
	for _, around := range []string{"", `"`, "x=", "host='", " ", "?"} {
		f.Add(around, around)
	}
	f.Fuzz(func(t *testing.T, before, after string) {
		// A "/" could name a file, and a "." a service's custom setting, which may have any value.
		if strings.Contains(before+after, "sesame") || strings.ContainsAny(before, "./") {
			return
		}
		config, err := pgsession.ParseAddress(before + plain + after)
		shown := fmt.Sprint(err)
		if err == nil {
			c := config.ConnConfig
			shown = fmt.Sprint(c.Host, c.User, c.Database, c.RuntimeParams)
		}
		if strings.Contains(shown, "sesame") {
			t.Error(shown)
		}
	})
}
