#!/usr/bin/env bash
# Fetches ZooKeeper and Apache Kafka 3.9 into .cache/zookeeper/libs.
set -euo pipefail
home=$PWD/.cache/zookeeper
pom=tests/interop/zookeeper/pom.xml
! cmp -s "$pom" "$home/pom.xml" || exit 0
if ! command -v mvn >/dev/null; then
  echo "Maven is absent, so the tests with ZooKeeper cannot run" >&2
  [ "${CI:-}" != true ] || exit 1
  exit 0
fi
echo "Fetching ZooKeeper and Apache Kafka 3.9"
rm -rf "$home"
mvn --batch-mode --quiet --strict-checksums --file "$pom" \
  org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies \
  -DoutputDirectory="$home/libs" </dev/null
cp "$pom" "$home/pom.xml"
