#!/usr/bin/env bash
# Runs the linters on all modules, tests included.
set -euo pipefail
cd "$(dirname "$0")/.."
. tools/modules.sh
export CGO_ENABLED=0

staticcheck=$(GOWORK=off go tool -modfile=tools/go.mod -n staticcheck)
check() {
	go vet "$@"
	"$staticcheck" "$@"
}

check work
# Build constraints keep these programs out of the modules' packages.
check examples/consumers/go/*.go
check examples/receivers/*.go

export GOWORK=off
for folder in $(standalone); do
	(cd "$folder" && check ./...)
done
go -C tools run ./effects ..
unformatted=$(go tool -modfile=tools/go.mod gofumpt -l .)
[ -z "$unformatted" ] || fail "gofumpt would change:"$'\n'"$unformatted"
