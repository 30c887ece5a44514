#!/usr/bin/env bash
# Lets a release write a database and its files, and keeps them in a folder beside this script.
# TestReleases opens every such folder.
#
#   DATABASE_URL=postgres://localhost/empty e2e/testdata/releases/write.sh COMMIT
#
# The database must be empty. Server and pg_dump must have the oldest supported version.
set -euo pipefail
release=${1:?name a commit or a tag}
export OUTBOX_DATABASE_URL=${DATABASE_URL:?name an empty database}
here=$(cd "$(dirname "$0")" && pwd)
if [ "$(psql -XAt "$DATABASE_URL" -c "SELECT to_regnamespace('events') IS NULL")" != t ]; then
	echo "DATABASE_URL must name an empty database" >&2
	exit 1
fi
build=$(mktemp -d)
trap 'rm -rf "$build"' EXIT

git -C "$here/../../.." archive "$release" | tar -x -C "$build"
cp -r "$here/writer" "$build"
cd "$build"
[ -d inbox ] || rm writer/schema15.go
[ -f migrations/00018_erase.sql ] || rm writer/schema18.go
[ -f migrations/00025_subscriptions.sql ] || rm writer/schema25.go
[ -f migrations/00026_deploys.sql ] || rm writer/schema26.go
[ -f migrations/00028_links.sql ] || rm writer/schema28.go
[ -f migrations/00029_conversions.sql ] || rm writer/schema29.go
go build -o bin/ ./cmd/outbox ./writer
PATH=$build/bin:$PATH

mkdir files && cd files
outbox migrate up
outbox audit create
writer
# Without comments and the commands of psql, any driver can run it.
pg_dump --no-owner --no-privileges --column-inserts --rows-per-insert 100 "$DATABASE_URL" |
	grep -Ev '^(--|\\(un)?restrict )' | cat -s > dump.sql
mkdir "$here/$release" # the files of a release never change
cp ./* "$here/$release"
