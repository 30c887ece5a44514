package temppg

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// conf returns the lines to append to the postgresql.conf that initdb wrote. Later lines override
// earlier ones.
func (o Options) conf() string {
	settings := map[string]string{
		"listen_addresses":  "",
		"max_connections":   "200",
		"shared_buffers":    "64MB",
		"max_wal_size":      "1GB",
		"logging_collector": "off",
	}
	if !o.Durable {
		settings["fsync"] = "off"
		settings["full_page_writes"] = "off"
	}
	maps.Copy(settings, o.Settings)
	var conf strings.Builder
	quote := strings.NewReplacer(`\`, `\\`, `'`, `''`)
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		fmt.Fprintf(&conf, "%s = '%s'\n", name, quote.Replace(settings[name]))
	}
	return conf.String()
}
