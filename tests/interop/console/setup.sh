#!/usr/bin/env bash
# From Debian: Chromium and its driver, for the console's browser tests.
set -euo pipefail
home=$PWD/.cache/console
mkdir -p "$home"

if ! { command -v chromium && command -v chromedriver; } >/dev/null && command -v apt-get >/dev/null; then
  echo "Installing Debian packages: chromium chromium-driver"
  sudo=()
  [ "$(id -u)" = 0 ] || sudo=(sudo -n)
  { "${sudo[@]}" apt-get update -qq &&
    "${sudo[@]}" env DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=300 install -y -qq \
      --no-install-recommends chromium chromium-driver fonts-liberation; } </dev/null >"$home/apt.log" 2>&1 ||
    echo "apt-get failed: $(tail -n 1 "$home/apt.log")"
fi
