package pgsession

// The tests are in a package of their own, because their databases are migrated through this one.
var (
	Apply           = apply
	ApplicationName = applicationName
	WatchPeer       = watchPeer
)

type Setting = setting
