# Builds Barnabas and runs the node's and the client's tests on the systems that `.ci/run` can't reach.
# This workflow has been validated, but has not run.
name: systems

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

env:
  BARNABAS_KERNELS: compiled
  PYTHONUTF8: "1"

jobs:
  test:
    name: ${{ matrix.name }}
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.container }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        include:
          - { name: Windows, runner: windows-2025, extras: "cloud,console,otlp,re2,registry,rocksdb,zookeeper" }
          - { name: macOS, runner: macos-15, extras: "cloud,console,otlp,re2,registry,rocksdb,zookeeper" }
          # DuckDB has no wheels for musl, so the tests that need it are left out there.
          - { name: musl, runner: ubuntu-24.04, extras: "cloud,otlp,registry,zookeeper", container: "python:3.14-alpine", except: "not readme" }
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - if: ${{ !matrix.container }}
        uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - if: ${{ matrix.container }}
        # confluent-kafka has no wheels for musl, and refuses a librdkafka that is older than itself.
        run: |
          apk add build-base librdkafka-dev pkgconf
          python -m pip install "confluent-kafka<=$(pkg-config --modversion rdkafka)"
      - run: python -m pip install "pip>=25.1"
      # Warnings fail the tests, so a dependency's newest release could.
      - run: python -m pip install --require-hashes --no-deps -r requirements/node.txt
      - run: python -m pip install --group systems --editable ".[${{ matrix.extras }}]"
      - run: python -m tests.host.systems.portable -k "${{ matrix.except }}"
