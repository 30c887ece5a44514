#!/usr/bin/env bash
# Installs one version of a broker, and runs a command in which sink/brokertest tests only that.
#
#   tools/with-broker.sh redis-server=8.8.0 go test ./sink/brokertest
#
# NATS is built from its Go module, and Kafka comes from Maven Central. The others come from
# conda-forge, which needs micromamba. Each is installed once, in the folder that .ci/install fills.
set -euo pipefail

if [[ ! ${1:-} =~ ^(kafka|(nats|rabbitmq|redis|valkey)-server)=([0-9.]+)$ ]]; then
	echo "unknown server ${1:-}: name kafka, nats-server, rabbitmq-server, redis-server or valkey-server, as in redis-server=8.8.0" >&2
	exit 2
fi
name=${BASH_REMATCH[1]}
version=${BASH_REMATCH[3]}
shift
prefix=${XDG_CACHE_HOME:-$HOME/.cache}/outbox-tests/brokers/$name-$version
program=$prefix/bin/$name

from_conda() {
	[ -x "$program" ] || micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "$name=$version"
}

echo "-- $name $version"
case $name in
kafka)
	"$(dirname "$0")/fetch-jars.sh" kafka "$version"
	export OUTBOX_TEST_BROKER=kafka OUTBOX_TEST_KAFKA_VERSION=$version
	;;
nats-server)
	[ -x "$program" ] || GOBIN=$prefix/bin go install "github.com/nats-io/nats-server/v2@v$version"
	export OUTBOX_TEST_BROKER=nats OUTBOX_TEST_NATS=$program
	;;
rabbitmq-server) # it needs its own Erlang
	from_conda
	export OUTBOX_TEST_BROKER=rabbitmq OUTBOX_TEST_RABBITMQ=$prefix/bin PATH=$prefix/bin:$PATH
	;;
*)
	from_conda
	export OUTBOX_TEST_BROKER=redis OUTBOX_TEST_REDIS=$program
	;;
esac
exec "$@"
