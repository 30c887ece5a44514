#!/usr/bin/env bash
# Builds the program and the libraries for each platform that .goreleaser.yaml publishes.
set -euo pipefail
cd "$(dirname "$0")/.."
. tools/modules.sh
export CGO_ENABLED=0

listed() { sed -n "s/^ *$1: \[\(.*\)\]\$/\1/p" .goreleaser.yaml | tr -d , | grep . || fail ".goreleaser.yaml lists no $1"; }
systems=$(listed goos)
architectures=$(listed goarch)
packages=$(published_packages)

for GOOS in $systems; do
	for GOARCH in $architectures; do
		echo "-- $GOOS/$GOARCH"
		export GOOS GOARCH
		# shellcheck disable=SC2086
		go build -trimpath $packages
		go build -trimpath -ldflags '-s -w' -o /dev/null ./cmd/outbox # Go links only a single package
	done
done
