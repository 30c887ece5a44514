package pgsession

// The tests are in a package of their own, because their databases are migrated through this one.
var (
	Apply           = apply
	ApplicationName = applicationName
	WatchPeer       = watchPeer
)

type Setting = setting

// CheckFileSize judges a file that pgx would read.
var CheckFileSize = checkFileSize
