#!/usr/bin/env bash
# Fails on a change that breaks programs written against a release. With --update, it also adds new
# names to the baselines. See README.md in this folder.
set -euo pipefail
case "$*" in
	'' | --update) ;;
	*) echo "usage: $0 [--update]" >&2 && exit 2 ;;
esac
cd "$(dirname "$0")"

failed=0
GOWORK=off go run . "$@" ../../go.work api.txt || failed=1
cd ../..
GOWORK=$PWD/go.work go test ./cmd/outbox -run '^TestCompatibility$' -count=1 -args "$@" || failed=1
exit $failed
