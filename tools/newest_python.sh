#!/usr/bin/env bash
# Into .cache/newest: the newest Python from conda-forge, with Barnabas installed as a user installs
# it, and what the tests of `make test-newest` import. The version is pinned, so that a new release
# of Python cannot fail a commit that has not changed. With BARNABAS_KERNELS=plain nothing is compiled.
set -euo pipefail
cd "$(dirname "$0")/.."
python_version=3.15.1
home=$PWD/.cache/newest
pip=("$home/bin/python" -m pip --disable-pip-version-check --quiet install --root-user-action ignore)

if [ ! "$home/.made" -nt requirements/dev.txt ] || [ ! "$home/.made" -nt tools/newest_python.sh ]; then
  command -v micromamba >/dev/null ||
    { echo "The newest Python comes from conda-forge: install micromamba first." >&2; exit 1; }
  echo "Installing the newest Python"
  rm -rf "$home"
  micromamba create -q -y -p "$home" -c conda-forge "python=$python_version" pip </dev/null >/dev/null
  "${pip[@]}" --no-compile --require-hashes -r requirements/run.txt
  sed -n 's/^\([a-z].*\) \\$/\1/p' requirements/dev.txt >"$home/pins.txt"
  "${pip[@]}" --no-compile --constraint "$home/pins.txt" confluent-kafka \
    pytest pytest-randomly pytest-timeout pytest-xdist hypothesis ruff \
    avro fastavro gevent googleapis-common-protos grpcio-tools httptools jsonschema kazoo msgpack numpy \
    opentelemetry-proto opentelemetry-sdk protobuf pyarrow pydantic starlette uvicorn
  touch "$home/.made"
fi
kernels=${BARNABAS_KERNELS:-compiled}
sources=$kernels$(find pyproject.toml hatch_build.py src -type f ! -name '*.pyc' ! -path '*/_native/*' -exec cksum {} + | sort | cksum)
if [ "$(cat "$home/.made")" != "$sources" ]; then
  BARNABAS_KERNELS=$kernels "${pip[@]}" --no-deps --no-build-isolation --force-reinstall .
  "$home/bin/python" -I tools/try_installed.py "$kernels"
  echo "$sources" >"$home/.made"
fi
"$home/bin/python" --version
