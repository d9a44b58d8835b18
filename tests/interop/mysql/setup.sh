#!/usr/bin/env bash
# Into .cache/mysql: MySQL from conda-forge. The release tests fetch Debezium's jars themselves.
set -euo pipefail
home=$PWD/.cache/mysql/server
version=9.6.0

if ! compgen -G "$home/conda-meta/mysql-server-$version-*" >/dev/null && command -v micromamba >/dev/null; then
  echo "Installing MySQL into $home"
  rm -rf "$home"
  micromamba create -q -y -p "$home" -c conda-forge "mysql-server=$version" </dev/null >/dev/null
fi
