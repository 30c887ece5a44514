#!/usr/bin/env bash
# Lets a release leave a state that a migration converts, and keeps the dump beside this script.
# TestConversions names the dumps, and their releases.
#
#   DATABASE_URL=postgres://localhost/empty e2e/testdata/conversions/write.sh drop 2e0f8cf
#
# The database must be empty. Server and pg_dump must have the oldest supported version.
set -euo pipefail
state=${1:?name a file of writer/, without its extension}
release=${2:?name a commit}
here=$(cd "$(dirname "$0")" && pwd)
build=$(mktemp -d)
trap 'rm -rf "$build"' EXIT

git -C "$here/../../.." archive "$release" | tar -x -C "$build"
mkdir "$build/writer"
cp "$here/writer/main.go" "$here/writer/$state.go" "$build/writer"
go -C "$build" run ./writer
# Without comments and the commands of psql, any driver can run it.
pg_dump --no-owner --no-privileges --column-inserts --rows-per-insert 100 "$DATABASE_URL" |
	grep -Ev '^(--|\\(un)?restrict )' | cat -s > "$here/$state.sql"
