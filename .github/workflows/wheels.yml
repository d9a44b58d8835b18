# Builds the files of a release and keeps them as artifacts of the run. It publishes nothing.
# cibuildwheel's settings are in pyproject.toml. This workflow has been validated, but has not run.
name: wheels

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  source:
    name: Source archive and portable wheel
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: make dist
        env:
          BARNABAS_REPOSITORY: ${{ github.server_url }}/${{ github.repository }}
      - name: Check that the tag names this version
        if: github.ref_type == 'tag'
        run: ls "dist/barnabas-${GITHUB_REF_NAME#v}.tar.gz"
      - uses: actions/upload-artifact@v6
        with:
          name: source
          path: |
            dist/*.tar.gz
            dist/*-py3-none-any.whl
          if-no-files-found: error

  # On Linux, cibuildwheel builds for glibc and for musl.
  compiled:
    name: Compiled wheels on ${{ matrix.runner }}
    needs: source
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, windows-2025]
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: source
          path: dist
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: python -m pip install cibuildwheel==4.4.0
      - run: python -m cibuildwheel --output-dir wheelhouse dist/*.tar.gz
        shell: bash
      - uses: actions/upload-artifact@v6
        with:
          name: wheels-${{ matrix.runner }}
          path: wheelhouse/*.whl
          if-no-files-found: error
