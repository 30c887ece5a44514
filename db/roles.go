package db

import _ "embed"

// Roles is the script that grants each role its minimum privileges. `outbox migrate roles` prints
// it.
//
//go:embed roles.sql
var Roles string
