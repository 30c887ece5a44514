#!/usr/bin/env bash
# Takes docs/console.png: the top of the overview of `outbox demo --console`. It needs Chromium.
# The argument is how many seconds the demo runs first; the charts show that time.
set -euo pipefail
cd "$(dirname "$0")/.."

seconds=${1:-300}
browser=${CHROMIUM:-chromium}
# The picture ends above the workers, which name this machine.
size=1280,1240

if ! command -v "$browser" >/dev/null; then
	echo "$browser is not installed: set CHROMIUM to the program of Chromium or Chrome" >&2
	exit 1
fi

work=$(mktemp -d)
demo=
clean_up() {
	if [ -n "$demo" ] && kill "$demo" 2>/dev/null; then
		wait "$demo" || true
	fi
	rm -rf "$work"
}
trap clean_up EXIT

go build -o "$work/outbox" ./cmd/outbox
"$work/outbox" demo --console --for 24h >"$work/output" &
demo=$!

require_demo() {
	if ! kill -0 "$demo" 2>/dev/null; then
		echo "the demo has ended early" >&2
		exit 1
	fi
}

address=
while [ -z "$address" ]; do
	sleep 1
	require_demo
	address=$(sed -n 's/.* console is at //p' "$work/output")
done
echo "The demo runs for $seconds s at $address"
sleep "$seconds"
require_demo

options=(--headless --hide-scrollbars --disable-background-networking --log-level=3)
if [ "$(id -u)" = 0 ]; then
	options+=(--no-sandbox) # Chromium's sandbox does not start as root.
fi
"$browser" "${options[@]}" --user-data-dir="$work/profile" --window-size="$size" \
	--screenshot="$work/console.png" "$address"
cp "$work/console.png" docs/console.png
