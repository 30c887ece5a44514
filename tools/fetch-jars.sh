#!/usr/bin/env bash
# Fetches the jars of a Java server or library with Maven, into the folder that .ci/install fills.
# They go to NAME-VERSION, and the link NAME leads to the version that was last asked for.
#
#   tools/fetch-jars.sh kafka|connect|debezium|flyway|liquibase|hibernate [VERSION]
set -euo pipefail

logger=org.slf4j:slf4j-simple:1.7.36
driver=org.postgresql:postgresql:42.7.15
case ${1:-} in
kafka)
	version=${2:-4.4.0}
	artifacts=(org.apache.kafka:{kafka_2.13,kafka-tools}:"$version" "$logger")
	;;
connect)
	version=${2:-4.4.0}
	artifacts=(org.apache.kafka:connect-{runtime,json}:"$version" org.apache.logging.log4j:log4j-{api,core,slf4j-impl}:2.26.1)
	;;
debezium)
	version=${2:-3.7.1.Final}
	artifacts=(io.debezium:debezium-connector-postgres:"$version")
	;;
flyway)
	version=${2:-13.15.0}
	artifacts=(org.flywaydb:flyway-{core,database-postgresql}:"$version" "$driver")
	;;
liquibase)
	version=${2:-5.0.5}
	artifacts=(org.liquibase:liquibase-core:"$version" "$driver")
	;;
hibernate) # with Spring's JdbcTemplate and its transaction manager for JPA
	version=${2:-7.4.18.Final}
	artifacts=(org.hibernate.orm:hibernate-core:"$version" org.springframework:spring-{orm,context}:7.1.1 "$driver")
	;;
*)
	echo "usage: $0 kafka|connect|debezium|flyway|liquibase|hibernate [VERSION]" >&2
	exit 2
	;;
esac

target=${XDG_CACHE_HOME:-$HOME/.cache}/outbox-tests/$1-$version
mkdir -p "$(dirname "$target")"
ln -sfn "$1-$version" "$(dirname "$target")/$1"
[ ! -d "$target" ] || exit 0
work=$(mktemp -d "$target.XXXXXX")
trap 'rm -rf "$work"' EXIT

{
	echo '<project><modelVersion>4.0.0</modelVersion>'
	echo '<groupId>outbox</groupId><artifactId>jars</artifactId><version>1</version><dependencies>'
	for artifact in "${artifacts[@]}"; do
		IFS=: read -r group name release <<< "$artifact"
		echo "<dependency><groupId>$group</groupId><artifactId>$name</artifactId><version>$release</version></dependency>"
	done
	echo '</dependencies></project>'
} > "$work/pom.xml"
# Kafka 3 would bring a second logger.
MAVEN_OPTS="${MAVEN_OPTS:-} -XX:TieredStopAtLevel=1" mvn --quiet --batch-mode --file "$work/pom.xml" \
	org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies \
	-DincludeScope=runtime -DexcludeArtifactIds=slf4j-reload4j -DoutputDirectory="$work/jars"
mv "$work/jars" "$target"
