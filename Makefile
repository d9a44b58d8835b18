# Barnabas: what a developer runs. `make` alone prints the list.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
.DELETE_ON_ERROR:

# Streams' RocksDB has no build for a newer Python than this file names, so that one comes first.
PINNED := python$(shell cat .python-version)
PYTHON ?= $(shell $(PINNED) -c '' 2>/dev/null && echo $(PINNED) || echo python3)
VENV := .venv
BIN := $(VENV)/bin
CACHE := .cache
UV_VERSION := 0.14.1
DATA ?= ./data
ARGS ?=
EXAMPLE ?= flights
# The tests of one folder of tests/ alone, such as streams or server/log.
PART ?=
# For how long `make fuzz` runs (default 60), or after how long `make release-test` pauses.
MINUTES ?=
# What `make compare` compares: by default the last release, and the working tree.
OLD ?=
NEW ?=
# Java side of `make interop`, `make bench`, `make demo`: a directory with libs/*.jar of Apache Kafka.
export KAFKA_HOME ?= $(CURDIR)/$(CACHE)/kafka-4.4.0

PIP := $(BIN)/python -m pip --disable-pip-version-check --quiet
PYTEST = $(BIN)/python -m pytest
# tests/sim and tests/interop hold no tests, only what those of one kind use. They select that kind.
KIND = $(patsubst sim,simulated,$(filter sim interop,$(PART)))
select = -m "$(1)$(if $(KIND), and $(KIND))" tests/$(if $(KIND),,$(PART)) --ignore tests/project/test_tidy.py
PARALLEL := --numprocesses auto --dist worksteal
QUICK := not (slow or interop or release)
# What runs again on each kind of installation: the code that depends on the build or on the Python,
# and records through the producer, a node and the consumer. SLOW=yes adds their slow tests.
SHIPPED := -m "$(if $(SLOW),not (interop or release),$(QUICK))" tests/records tests/client/producer tests/client/consumer \
  tests/client/test_encoded_records.py tests/client/test_record_formats.py tests/cli/test_commands.py \
  tests/server/datapath tests/server/network tests/server/replicas tests/server/log/test_shared_rounds.py \
  tests/server/handlers/test_node_produce.py tests/server/handlers/test_node_fetch.py \
  tests/stored/test_stored_journal.py tests/streams/topology/test_plain_json.py tests/streams/deployment/test_source_hash.py
# Without cached bytecode, each worker of each run spends half a minute on compiling the tests.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help setup kernels run cluster test test-rest test-all test-newest compare check format reference docs interop interop-setup record bench release-test fuzz soak demo dist lock clean

help: ## Show this list
	@awk -F':.*## ' '/^[a-z-]+:.*## /{printf "  make %-14s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

run: $(VENV)/.run ## Start a node on localhost:9092 with its data in ./data, and compile meanwhile (DATA=…, ARGS=…)
	@exec $(BIN)/barnabas start --compile --data "$(DATA)" $(ARGS)

cluster: kernels ## Start three nodes on this machine (ARGS=…)
	@exec $(BIN)/barnabas cluster up --nodes 3 $(ARGS)

test: $(VENV)/.dev $(if $(PART),,$(VENV)/.bytecode) ## The quick tests (PART=streams: one part; ARGS=… goes to pytest)
	$(PYTEST) $(PARALLEL) $(call select,$(QUICK)) $(ARGS)

test-rest: $(VENV)/.dev ## What `make test` leaves out: slow tests, and those with outside programs
	$(PYTEST) $(PARALLEL) $(call select,(slow or interop) and not (release or compare)) -rfEs --durations 30 $(ARGS)

test-all: $(VENV)/.dev ## Both of these, and `make compare`; with PART=streams, all tests of one part
	$(PYTEST) $(PARALLEL) $(call select,not release) -rfEs $(ARGS)

test-newest: ## Nodes and the client from a wheel, on the newest Python (pinned in tools/newest_python.sh)
	@tools/newest_python.sh
	$(CACHE)/newest/bin/python -m pytest $(PARALLEL) $(SHIPPED) $(ARGS)

compare: $(VENV)/.dev ## The same work on the last release and on this tree (OLD=0.6.0, NEW=0.7.0, ARGS='-k sinks')
	COMPARE_OLD=$(OLD) COMPARE_NEW=$(NEW) $(PYTEST) $(PARALLEL) --dist load --maxschedchunk 1 \
	  -p no:randomly -m "not release" tests/compare/test_scenarios.py tests/compare/test_rules.py -rEs $(ARGS)

check: $(VENV)/.dev ## Formatting, lint, strict types, directions of import, tidy rules
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/mypy
	$(BIN)/lint-imports
	$(PYTEST) -p no:randomly tests/project/test_tidy.py

format: $(VENV)/.dev ## Format the sources and mend what ruff can mend
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .

reference: $(VENV)/.dev ## Write docs/reference and docs/configuration.md from the docstrings, commands and settings
	$(BIN)/python tools/generate_config_docs.py
	$(BIN)/python -m tools.manual.reference

docs: $(VENV)/.docs ## Build the manual into build/manual; a broken link fails it
	NO_MKDOCS_2_WARNING=1 $(BIN)/python -m mkdocs build
	@echo "Open $(CURDIR)/build/manual/index.html"

interop: $(VENV)/.dev ## Other languages' clients, Kafka's tools, a real Apache Kafka beside ours; strace
	$(PYTEST) $(PARALLEL) $(call select,interop and not release) -rfEs --durations 30 $(ARGS)

interop-setup: $(VENV)/.dev ## Fetch the outside programs into .cache now; otherwise each test fetches its own
	@$(BIN)/python -m tests.interop.outside

record: $(VENV)/.dev ## Ask the pinned Java programs again, and write tests/interop/recordings (PART=…)
	$(PYTEST) --numprocesses auto --dist loadfile --record $(call select,recorded) $(ARGS)

bench: interop-setup ## Measure beside Apache Kafka and others, and write benchmarks/RESULTS.md (ARGS=node: one part)
	@$(BIN)/python -m compileall -q src
	$(BIN)/python -m benchmarks $(ARGS)

# With CI=true, a missing tool fails its tests instead of skipping them.
release-test: $(VENV)/.dev ## The fixed tests that CI leaves out; a second run resumes (PART=…)
	ledger=$$($(BIN)/python -m tests.support.ledger); \
	CI=true exec $(PYTEST) $(PARALLEL) $(call select,release) --ledger=build/release-test/$$ledger \
	  $(if $(MINUTES),--minutes=$(MINUTES)) --timeout 3600 -rfEs $(ARGS)
	$(if $(PART)$(ARGS),,$(MAKE) test-newest SLOW=yes)

fuzz: $(VENV)/.dev ## The simulators and fuzzers in turn, with fresh seeds (MINUTES=60, PART=…)
	@exec $(BIN)/python -m tests.fuzz.turns tests/$(if $(KIND), -k $(KIND),$(PART)) --minutes=$(or $(MINUTES),60) $(ARGS)

soak: ## All of `make release-test`, then `make fuzz` for MINUTES
	$(MAKE) release-test MINUTES=
	$(MAKE) fuzz

demo: $(VENV)/.$(if $(filter flights,$(EXAMPLE)),flights,examples) ## Flights through a failover; or EXAMPLE=log_aggregation, stream_processing, event_sourcing, analytics
	$(BIN)/python -m examples.$(EXAMPLE) $(ARGS)

dist: $(VENV)/.dev ## Build the source archive, a portable wheel and this machine's into dist/, and try each
	@$(BIN)/python tools/dist.py

kernels: $(VENV)/.run ## Compile the record kernels, the data path and the client if they have changed; the tests do it too
	@$(BIN)/python hatch_build.py

setup: $(VENV)/.dev ## Make .venv and install everything that is pinned in requirements/

lock: $(CACHE)/uv-$(UV_VERSION)/bin/uv ## Pin all dependencies anew, with hashes, in requirements/, and raise their lower bounds
	@for set in run node compile dev docs flights examples image demo clients frameworks windows; do \
	  target="--universal --python-version 3.14"; \
	  case $$set in \
	    run) options="--group build pyproject.toml" ;; \
	    node) options="--group editable --constraint requirements/run.txt pyproject.toml" ;; \
	    compile) options="--group compile --constraint requirements/run.txt" ;; \
	    dev) options="--group dev pyproject.toml" ;; \
	    docs) options="--group docs --constraint requirements/dev.txt" ;; \
	    flights) options="--group flights --constraint requirements/dev.txt" ;; \
	    examples) options="--group examples --extra console --extra gateway --extra rocksdb --constraint requirements/dev.txt pyproject.toml" ;; \
	    image) options="--extra cloud --extra console --extra gateway --extra mysql --extra opensearch --extra postgres --extra re2 --extra registry --extra s3 --extra zookeeper --constraint requirements/dev.txt pyproject.toml" ;; \
	    demo) options="--group demo --no-deps" ;; \
	    clients) options="--group clients" ;; \
	    frameworks) options="--group frameworks --constraint requirements/dev.txt" ;; \
	    windows) target="--python-platform x86_64-pc-windows-msvc --python-version 3.14"; \
	      options="--group systems --extra cloud --extra console --extra postgres --extra re2 --extra registry --constraint requirements/dev.txt pyproject.toml" ;; \
	  esac; \
	  $< pip compile --quiet --upgrade $$target --generate-hashes \
	    --custom-compile-command "make lock" --output-file requirements/$$set.txt $$options; \
	  echo "requirements/$$set.txt"; \
	done
	@$< run --quiet --no-project --with packaging tools/lower_bounds.py

clean: ## Remove what was built here (not ./data, nor the builds in your cache)
	rm -rf $(VENV) venv.nosync $(CACHE) src/barnabas/records/kernels/_native src/barnabas/server/datapath/_native src/barnabas/client/_native tests/interop/node/node_modules dist build .mypy_cache .ruff_cache .pytest_cache .import_linter_cache .hypothesis

# --- Stamps: what is set up already is not set up again ----------------------------------------

$(VENV)/.made:
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 14))' \
	  || { echo "Barnabas needs Python 3.14 or newer; $(PYTHON) is older. Try: make PYTHON=python3.14 $(MAKECMDGOALS)" >&2; exit 1; }
	@echo "Making $(VENV) with $$($(PYTHON) --version)"
	@$(PYTHON) tools/make_venv.py $(VENV)
	@touch $@

# The first node waits for this, so it leaves out mypy and all bytecode.
$(VENV)/.run: requirements/node.txt pyproject.toml | $(VENV)/.made
	@echo "Installing Barnabas and what it runs on"
	@$(PIP) install --no-compile --no-deps --require-hashes -r requirements/node.txt
	@BARNABAS_KERNELS=plain $(PIP) install --no-deps --no-build-isolation --editable .
	@touch $@

$(VENV)/.dev: requirements/dev.txt $(VENV)/.run
	@echo "Installing the tools for development"
	@$(PIP) install --require-hashes -r requirements/dev.txt
	@$(BIN)/python -m compileall -q src
	@touch $@

# The workers of the first run would each compile every test file. That run reports any error.
$(VENV)/.bytecode: $(VENV)/.dev
	@echo "Compiling the tests"
	@$(PYTEST) --collect-only -qq >/dev/null || true
	@touch $@

$(VENV)/.docs: requirements/docs.txt $(VENV)/.dev
	@echo "Installing what builds the manual"
	@$(PIP) install --require-hashes -r $<
	@touch $@

$(VENV)/.flights $(VENV)/.examples: $(VENV)/.%: requirements/%.txt $(VENV)/.run
	@echo "Installing what the demo needs"
	@$(PIP) install --require-hashes -r $<
	@touch $@

setup test test-rest test-all compare interop record bench release-test fuzz demo: kernels

$(CACHE)/uv-$(UV_VERSION)/bin/uv:
	@$(PYTHON) -m venv $(CACHE)/uv-$(UV_VERSION)
	@$(CACHE)/uv-$(UV_VERSION)/bin/python -m pip --disable-pip-version-check --quiet install uv==$(UV_VERSION)
