#!/usr/bin/env bash
# A Kerberos KDC (MIT) and the gssapi package, for the client's GSSAPI login to Apache Kafka.
set -euo pipefail
home=.cache/security
[ ! -e "$home/.made" ] || ! command -v krb5kdc >/dev/null || exit 0
if ! { command -v krb5kdc && command -v krb5-config; } >/dev/null; then
  sudo=; [ "$(id -u)" = 0 ] || sudo="sudo -n"
  echo "Installing a Kerberos KDC"
  { $sudo apt-get update -qq && $sudo env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq \
    --no-install-recommends krb5-kdc krb5-admin-server libkrb5-dev; } </dev/null >/dev/null 2>&1 ||
    { echo "Absent here: a Kerberos KDC" >&2; [ "${CI:-}" != true ]; exit; }
fi
rm -rf "$home"
# Without optimisation it compiles in a fifth of the time.
CFLAGS="-O0 -g0" .venv/bin/python -m pip --disable-pip-version-check --quiet install --target "$home" 'gssapi==1.12.*'
touch "$home/.made"
