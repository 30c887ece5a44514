package pgaddress

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// ignoredOptions lists the options that only configure another client's pool, caches, logs or own
// tables. None of them is a PostgreSQL session setting.
var ignoredOptions = strings.Fields(strings.ToLower(strings.Join([]string{
	// Prisma: quaint/src/connector/postgres/url.rs
	`schema pgbouncer connection_limit pool_timeout socket_timeout statement_cache_size
	max_connection_lifetime max_idle_connection_lifetime`,
	// Rails: HashConfig and PostgreSQLAdapter
	`adapter pool timeout checkout_timeout idle_timeout reaping_frequency min_threads max_threads
	encoding min_messages schema_search_path schema_order prepared_statements statement_limit
	advisory_locks insert_returning query_cache reconnect migrations_paths database_tasks schema_dump`,
	// Symfony: Doctrine DBAL, "Configuration"
	`serverVersion charset persistent`,
	// SQLAlchemy with asyncpg
	`prepared_statement_cache_size max_cached_statement_lifetime max_cacheable_statement_size
	command_timeout async_fallback pool_size`,
	// JDBC: org.postgresql.PGProperty
	`adaptiveFetch adaptiveFetchMaximum adaptiveFetchMinimum allowEncodingChanges
	assumeMinServerVersion autosave binaryTransfer binaryTransferDisable binaryTransferEnable
	cancelSignalTimeout cleanupSavepoints currentSchema databaseMetadataCacheFields
	databaseMetadataCacheFieldsMiB defaultRowFetchSize disableColumnSanitiser escapeSyntaxCallMode
	groupStartupParameters hideUnprivilegedObjects hostRecheckSeconds loadBalanceHosts loggerFile
	loggerLevel loginTimeout logUnclosedConnections maxResultBuffer maxSendBufferSize preferQueryMode
	preparedStatementCacheQueries preparedStatementCacheSizeMiB prepareThreshold protocolVersion
	queryTimeout quoteReturningIdentifiers readOnlyMode receiveBufferSize reWriteBatchedInserts
	sendBufferSize socketTimeout sslResponseTimeout stringtype tcpKeepAlive tcpNoDelay unknownLength`,
	// MySQL options that many JDBC URLs carry. The PostgreSQL JDBC driver ignores them too.
	`useUnicode characterEncoding serverTimezone autoReconnect`,
	// Prisma through node-postgres, and the URLs that Supabase gives to Vercel
	`uselibpqcompat supa`,
	// libpq: PQconndefaults
	`keepalives keepalives_idle keepalives_interval keepalives_count fallback_application_name
	load_balance_hosts sslcompression gsslib gssdelegation`,
}, " ")))

// unsupportedSecurityOptions lists the options that request a security feature that pgx does not
// implement.
var unsupportedSecurityOptions = strings.Fields(strings.ToLower(`gssencmode requirepeer sslcrl sslcrldir
	scram_client_key scram_server_key oauth_issuer oauth_client_id oauth_client_secret oauth_scope
	sslidentity sslhostnameverifier sslfactoryarg sslpasswordcallback socketFactory
	authenticationPluginClassName scramMaxIterations`))

// noPrepareOptions lists the options with which other clients turn off prepared statements for a
// pooler.
var noPrepareOptions = []string{
	"pgbouncer=true", "prepared_statements=false", "preparethreshold=0", "statement_cache_size=0", "prepared_statement_cache_size=0",
}

// optionAliases maps other clients' options to the names and values that libpq or the server use.
var optionAliases = []struct {
	from, to string
	values   map[string]string
}{
	{from: "username", to: "user"},
	{from: "ApplicationName", to: "application_name"},
	{from: "connectTimeout", to: "connect_timeout"},
	{from: "channelBinding", to: "channel_binding"},
	{from: "requireAuth", to: "require_auth"},
	{from: "sslMode", to: "sslmode"},
	{from: "sslNegotiation", to: "sslnegotiation"},
	{from: "readOnly", to: "default_transaction_read_only"},
	{from: "targetServerType", to: "target_session_attrs", values: map[string]string{
		"primary": "read-write", "master": "read-write", "preferPrimary": "read-write",
		"secondary": "read-only", "slave": "read-only", "preferSecondary": "prefer-standby", "preferSlave": "prefer-standby",
	}},
}

// canIgnore reports whether an option can safely be dropped. A value that contains "=" is kept,
// because a mistyped separator may hide another option in it, as in pool=5?sslmode=require.
func canIgnore(name, value string) bool {
	name = strings.ToLower(name)
	if name == "gssencmode" {
		return value == "disable" || value == "allow" || value == "prefer"
	}
	return slices.Contains(ignoredOptions, name) && !strings.Contains(value, "=")
}

// Apply handles the client options that pgx did not recognise and would send to the server as
// settings. It implements, drops or rejects each of them. Unlike [Translate], it also covers
// keyword/value connection strings and service files.
func Apply(c *pgconn.Config) error {
	take := func(name string) string {
		defer delete(c.RuntimeParams, name)
		return c.RuntimeParams[name]
	}
	errs := []error{
		limitTLSVersions(c, take("ssl_min_protocol_version"), take("ssl_max_protocol_version")),
		applyHostAddr(c, take("hostaddr")),
	}
	maps.DeleteFunc(c.RuntimeParams, canIgnore)
	for _, name := range slices.Sorted(maps.Keys(c.RuntimeParams)) {
		if !slices.Contains(unsupportedSecurityOptions, strings.ToLower(name)) {
			continue
		}
		if value := take(name); value != "" {
			errs = append(errs, fmt.Errorf("the option %s asks for security that this client does not support: "+
				"give it a separate connection URL, with sslmode=verify-full, sslrootcert, sslcert or sslkey", name))
		}
	}
	return errors.Join(errs...)
}

// applyHostAddr implements libpq's hostaddr option. The server's certificate is still verified
// against the host name.
func applyHostAddr(c *pgconn.Config, ip string) error {
	if ip == "" {
		return nil
	}
	network, _ := pgconn.NetworkAddress(c.Host, c.Port)
	several := slices.ContainsFunc(c.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.Host != c.Host })
	if net.ParseIP(ip) == nil || network != "tcp" || several {
		return errors.New("the option hostaddr takes one IP address and needs exactly one name in host: otherwise put the addresses into host")
	}
	c.LookupFunc = func(context.Context, string) ([]string, error) { return []string{ip}, nil }
	return nil
}
