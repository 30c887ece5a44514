#!/usr/bin/env bash
# Builds and tests one module of go.work as a service gets it: outside the workspace. It uses the
# oldest dependencies that its go.mod allows, or the newest that are published.
# Usage: tools/test-dependencies.sh oldest|newest FOLDER [arguments of go test]
set -euo pipefail
cd "$(dirname "$0")/.."
. tools/modules.sh
[[ $# -ge 2 && $1 =~ ^(oldest|newest)$ ]] || fail "want oldest or newest, and a module's folder"
end=$1 folder=$2
shift 2
export GOWORK=off
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

echo "-- $(path_of "$folder") with its $end dependencies"
cp "$folder"/go.{mod,sum} "$work"
[ "$folder" = . ] || go mod edit "-replace=$module=$PWD" "-require=$module@v0.0.0" "$work/go.mod"
cd "$folder"
if [ "$end" = newest ]; then # `go get -u` would look for a published version of our module too
	awk '/^\t[a-z]/ { print $1 "@upgrade" }' go.mod | xargs go get -modfile="$work/go.mod"
	go mod tidy -modfile="$work/go.mod"
fi
go build -modfile="$work/go.mod" ./...
go test -modfile="$work/go.mod" "$@"
