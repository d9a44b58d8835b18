#!/usr/bin/env bash
# Fetches the jars of Apache Kafka 2.8 into .cache/old_broker/libs.
set -euo pipefail
home=$PWD/.cache/old_broker
pom=tests/interop/old_broker/pom.xml

! cmp -s "$pom" "$home/.made" || exit 0
if ! command -v mvn >/dev/null 2>&1; then
  echo "Maven is absent, so the tests against Kafka 2.8 cannot run" >&2
  [ "${CI:-}" != true ]
  exit
fi
echo "Fetching the jars of Apache Kafka 2.8 into $home/libs"
rm -rf "$home"
mvn --batch-mode --quiet --strict-checksums --file "$pom" \
  org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies \
  -DoutputDirectory="$home/libs" -DmarkersDirectory="$home/markers" </dev/null
cp "$pom" "$home/.made"
