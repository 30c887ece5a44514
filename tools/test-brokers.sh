#!/usr/bin/env bash
# Runs the tests of sink/brokertest on the versions of the brokers that docs/limits.md lists, or on
# those in the arguments, such as redis-server=8.8.0.
#
# NATS is built from its Go module, and Kafka comes from Maven Central. The others come from
# conda-forge, which needs micromamba.
# Each server is installed once, in the folder that .ci/install fills.
set -euo pipefail
cd "$(dirname "$0")/../sink/brokertest"
folder=${XDG_CACHE_HOME:-$HOME/.cache}/outbox-tests/brokers

servers=("$@")
[ $# -gt 0 ] || servers=(
	kafka=3.9.1 kafka=4.4.0
	nats-server=2.9.25 nats-server=2.10.27 nats-server=2.11.17 nats-server=2.12.15 nats-server=2.15.3
	rabbitmq-server=3.10.5 rabbitmq-server=4.2.5
	redis-server=6.2.5 redis-server=8.8.0 valkey-server=9.1.0
)

# install NAME VERSION FOLDER
install() {
	[ ! -x "$3/bin/$1" ] || return 0
	if [ "$1" = kafka ]; then
		../../tools/fetch-jars.sh kafka "$2"
	elif [ "$1" = nats-server ]; then
		GOBIN=$3/bin go install "github.com/nats-io/nats-server/v2@v$2"
	else
		micromamba create --quiet --yes --prefix "$3" --override-channels --channel conda-forge "$1=$2"
	fi
}

# run BROKER OWN SKIP runs the contract with a broker, and the tests whose names match OWN.
run() {
	local contract='^Test(Contract|TooLarge|MissingTopicNamesTheCommand|Faults|Scopes|Sources|SourceSkips)$'
	go test -vet=off -count=1 -parallel 4 -timeout 20m -run "$contract/$1|$2" -skip "$3" . -args -faults 2s
}

# check NAME VERSION FOLDER
check() {
	case $1 in
	kafka)
		OUTBOX_TEST_KAFKA_VERSION=$2 run kafka '^Test(RealKafka|Kafka|Kcat)|^Test(Consumers|KeysReachTheInbox)$/kafka' ''
		;;
	nats-server) # the rig starts it without TLS
		OUTBOX_TEST_NATS=$3/bin/$1 run nats '^TestNATS|MendedNATS(Dest|Gap|Betw)' 'TestFaults/nats/renewed_files'
		;;
	rabbitmq-server) # it needs its own Erlang
		PATH=$3/bin:$PATH OUTBOX_TEST_RABBITMQ=$3/bin run rabbitmq '^TestOutages(Mended)?RabbitMQ' ''
		;;
	*)
		local skip=
		# Redis 6 does not count trimmed entries, and lacks the settings of the rig's cluster.
		[[ $2 != 6.* ]] || skip='RedisTrimmedUnread|RedisCluster'
		OUTBOX_TEST_REDIS=$3/bin/$1 run redis '^Test(Outages)?Redis' "$skip"
		;;
	esac
}

failed=()
for server in "${servers[@]}"; do
	if [[ ! $server =~ ^(kafka|(nats|rabbitmq|redis|valkey)-server)=([0-9.]+)$ ]]; then
		echo "unknown server $server: name kafka, nats-server, rabbitmq-server, redis-server or valkey-server, as in redis-server=8.8.0" >&2
		exit 2
	fi
	name=${BASH_REMATCH[1]}
	version=${BASH_REMATCH[3]}
	echo "== $name $version"
	install "$name" "$version" "$folder/$name-$version"
	check "$name" "$version" "$folder/$name-$version" || failed+=("$server")
done
if [ ${#failed[@]} -gt 0 ]; then
	echo "failed: ${failed[*]}" >&2
	exit 1
fi
