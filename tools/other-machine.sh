#!/usr/bin/env bash
# Runs a command in a copy of this checkout, as on a stranger's machine: an ordinary user, no
# PgBouncer, CI=true, 64 threads, and a shell that is set up for a hosted database and a proxy.
# It fails if anything connects to that database or proxy. Needs Linux and Python.
#
#   tools/other-machine.sh make demo test
set -euo pipefail
cd "$(dirname "$0")/.."
. tools/modules.sh
[ $# -gt 0 ] || fail "name a command, such as: make demo test"

work=$(mktemp -d)
trap 'kill $(jobs -p) || true; rm -rf "$work"' EXIT
mkdir "$work"/{bin,home,outbox}
git ls-files -z --cached --others --exclude-standard | tar --null --ignore-failed-read -cT - | tar -xC "$work/outbox"
cd "$work/outbox"

# Hiding a file would need privileges that a container lacks, so the copy looks for another name.
sed -i '/installed.Program/s/pgbouncer"/pgbouncer-absent"/g' internal/lab/testrig/pgtest/pgbouncer.go
grep -q pgbouncer-absent internal/lab/testrig/pgtest/pgbouncer.go || fail "cannot hide PgBouncer"

# GOMAXPROCS sets the defaults of `go test`, and runtime.NumCPU the size of pgx's pools.
goroot=$(GOTOOLCHAIN=local go env GOROOT)
sed '/^func NumCPU/,/^}/s/return .*/return 64/' "$goroot/src/runtime/debug.go" > "$work/debug.go"
grep -q 'return 64' "$work/debug.go" || fail "cannot imitate runtime.NumCPU"
echo "{\"Replace\": {\"$goroot/src/runtime/debug.go\": \"$work/debug.go\"}}" > "$work/overlay.json"
printf '#!/bin/sh\necho 64\n' | tee "$work/bin/nproc" > "$work/bin/getconf"
chmod +x "$work"/bin/*

coproc python3 -uc '
import socket, sys
server = socket.create_server(("127.0.0.1", 0))
print(server.getsockname()[1])
while True:
    with server.accept()[0] as client:
        print("a client sent", client.recv(100), file=sys.stderr)
' 2> "$work/touched"
read -r port <&"${COPROC[0]}"
url=postgres://owner:secret@127.0.0.1:$port/production
printf '[production]\nhost=127.0.0.1\nport=%s\n' "$port" > "$work/services"
registries=$(go env GOPROXY GOSUMDB | tr '\n|' , | sed 's|[a-z]*://\([^/,]*\)[^,]*|\1|g')

shell=(
	CI=true GOMAXPROCS=64 PARALLEL=--will-cite TZ=Asia/Seoul
	{DATABASE_URL,DIRECT_URL,OUTBOX_DATABASE_URL,OUTBOX_LISTEN_URL}"=$url"
	OUTBOX_GROUP=production OUTBOX_POOLED=true OUTBOX_DEBUG_STEP=1s
	{PGHOST,PGHOSTADDR}"=127.0.0.1" PGPORT="$port" PGDATABASE=production PGUSER=owner PGPASSWORD=secret
	PGSERVICE=production PGSERVICEFILE="$work/services" PGTARGETSESSIONATTRS=standby
	PGSSLMODE=verify-full PGSSLROOTCERT=system PGSSLNEGOTIATION=direct PGSSLCERTMODE=require
	PGCHANNELBINDING=require PGREQUIREAUTH=scram-sha-256 PGGSSENCMODE=require PGMINPROTOCOLVERSION=3.2
	PGOPTIONS=endpoint=ep-production PGAPPNAME=billing PGTZ=Asia/Seoul PGDATESTYLE=German PGCLIENTENCODING=LATIN1
	OTEL_EXPORTER_OTLP_ENDPOINT="http://127.0.0.1:$port" OTEL_SERVICE_NAME=billing OTEL_TRACES_SAMPLER=always_off
)
# A real proxy stays, because the downloads need it.
[ -n "${HTTPS_PROXY:-}${https_proxy:-}" ] ||
	shell+=({HTTP_PROXY,HTTPS_PROXY,http_proxy,https_proxy}"=http://127.0.0.1:$port" {NO_PROXY,no_proxy}"=$registries")

cache=${XDG_CACHE_HOME:-$HOME/.cache}/outbox-tests/other-machine
as_user=()
if [ "$(id -u)" = 0 ]; then
	cache=/var/cache/outbox-other-machine
	install -d -o nobody "$cache"
	chown -R nobody "$work"
	as_user=(setpriv --reuid nobody --regid "$(id -g nobody)" --clear-groups)
fi

# All packages start at once, but the imitated threads add no CPU time. So the timeout of one
# package must cover the whole suite.
status=0
"${as_user[@]}" env -u OUTBOX_TEST_NO_SKIPS -u TEST_FLAGS -u XDG_CACHE_HOME "${shell[@]}" \
	HOME="$work/home" PATH="$work/bin:$goroot/bin:/usr/bin:/bin" GOPROXY="$(go env GOPROXY)" \
	GOCACHE="$cache/build" GOMODCACHE="$cache/modules" GOTOOLCHAIN=local \
	GOFLAGS="-trimpath -count=1 -timeout=30m -modcacherw -overlay=$work/overlay.json" "$@" || status=$?
[ ! -s "$work/touched" ] || fail "the shell's database or proxy was used:"$'\n'"$(sort "$work/touched" | uniq -c)"
exit $status
