package pgsession

// The tests are in an external package to avoid an import cycle: migrating their databases uses
// this package.
var (
	Apply           = applySettings
	ApplicationName = applicationName
	DetectDeadPeer  = detectDeadPeer
)

type Setting = setting

// CheckFileSize exports checkFileSize for the tests.
var CheckFileSize = checkFileSize
