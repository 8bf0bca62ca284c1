# One command per need, the same on a laptop and in CI. Each makes the virtual environment that it uses below .venv/
# and needs Python >= 3.11, git, make, bash and pip's index, nothing else; a change of PYTHON, setup.cfg or
# pyproject.toml rebuilds the environments. Checks and tests run against the built wheel, never against the clone itself.

# `make help` and `make demo` also work on macOS: with make 3.81, which ignores .SHELLFLAGS, bash 3.2 and BSD sed.
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.NOTPARALLEL:
.DELETE_ON_ERROR:
# `make test VERBOSE=1` prints the commands too.
ifndef VERBOSE
.SILENT:
endif

# Modules are compiled at their first import. Many images set this variable, and then each process would compile them.
unexport PYTHONDONTWRITEBYTECODE

PYTHON ?= python3
SEEDS ?= $(shell sed -n 's/^SEEDS_TO_MEET_ALL = //p' tests/simulation/checkers/report.py)
FIRST_SEED ?= 0
MINUTES ?=
CI_SEEDS := 3
LONG_TESTS := tests
OTHER_PYTHON_TESTS ?= tests
EVERY ?= 1
CUTS ?= 2000
ROUNDS ?= 200
RUNS ?= 5
WORKERS ?= 3
BENCH ?=
RECORDS ?= 100000
DRILL ?=
STAGES ?=
OPENAPI_PYTHON_CLIENT_VERSION ?= 0.29.1
OPENAPI_GENERATOR_VERSION ?= 7.27.0
TYPESCRIPT_VERSION ?= 7.1.2
AXE_VERSION ?= 4.14.1
ETCD_VERSION ?= 3.7.5
GHZ_VERSION ?= 0.121.0
# conda-forge builds version 8 with debug checks, which would make it an unfair opponent.
MONGODB_VERSION ?= 7.0
POSTGRESQL_VERSION ?= 18
CHAOS ?=
RUNBOOKS ?=
INTEGRATIONS ?= $(sort $(wildcard tests/external/integrations/test_*.py))
DEMO_SCALE ?=
MUTANTS ?=
FUZZ ?=
SIM ?=
OPENAPI_SECONDS ?= 600
KUBERNETES ?= $(sort $(wildcard tests/external/kubernetes/test_*.py))
DOCKER ?= docker
BASE_IMAGE ?=
VERSION := $(shell sed -n 's/^version = //p' setup.cfg)

# The first that runs, is new enough and can make environments; a name on PATH alone says nothing of the three.
# Python 3.15 comes last, because it lacks RocksDB.
INTERPRETER := $(shell for name in $(PYTHON) python3.14 python3.13 python3.12 python3.11 python3.15; do \
	$$name -c 'import sys, ensurepip, venv; sys.exit(sys.version_info < (3, 11))' >/dev/null 2>&1 \
	&& echo $$name && break; done)
ENVIRONMENT_PYTHON = $(INTERPRETER)
PYTHON_STAMP := .venv/made-with-$(lastword $(if $(INTERPRETER),$(shell $(INTERPRETER) --version)))

# The newest such Python of another version. pyenv puts only its selected versions on the PATH.
OTHER_PYTHON ?= $(shell own=$$($(INTERPRETER) -c 'import sys; print(sys.version_info[1])'); \
	for minor in 15 14 13 12 11; do [ $$minor = $$own ] || \
		for name in python3.$$minor "$$(pyenv root 2>/dev/null)"/versions/*/bin/python3.$$minor; do \
			"$$name" -c 'import ensurepip, venv' >/dev/null 2>&1 && echo "$$name" && break 2; done; done)

EXTRAS_checks := rocksdb,parquet,xlsx,s3,demo,otel,django,celery,langgraph,key-value,limits
EXTRAS_demo := demo
EXTRAS_scale := rocksdb
EXTRAS_bench := rocksdb,parquet
GROUPS_checks := --group lint --group test --group openapi
EXTRAS_dev := $(EXTRAS_checks)
GROUPS_dev := $(GROUPS_checks)
EXTRAS_other-python := $(EXTRAS_checks)
GROUPS_other-python := --group lint --group test
GROUPS_scale := --group plots
GROUPS_bench := --group bench
EXTRAS_lowest := rocksdb,parquet,xlsx,s3,demo,otel,django,celery
EXTRAS_newest := rocksdb,parquet,xlsx,s3,demo,otel,django,celery
GROUPS_lowest := --group lint --group test
GROUPS_newest := --group lint --group test
EXTRAS_mutants := rocksdb,parquet,xlsx,celery
GROUPS_mutants := --group mutants
EXTRAS_fuzz := rocksdb,parquet,xlsx,celery
GROUPS_fuzz := --group fuzz
GROUPS_mongodb-client := --group test --group bench
GROUPS_docs := --group docs
GROUPS_browser := --group browser
EXTRAS_integrations := django,celery,langgraph,key-value,limits
GROUPS_integrations := --group integrations
GROUPS_release := --group release
EXTRAS_audit := $(EXTRAS_checks),pytest
GROUPS_audit := --group audit
GROUPS_workflows := --group workflows

# rocksdict has no wheel for Python 3.15. Environments do without it there, and the tests that need it are skipped.
# Keep the version equal to ROCKSDB_PYTHON_MAX in node/state/storage/opening.py.
has_rocksdb = $(shell $(ENVIRONMENT_PYTHON) -c 'import sys; sys.exit(sys.version_info[:2] > (3, 14))' && echo yes)
comma := ,
without_rocksdb = $(patsubst rocksdb$(comma)%,%,$(filter-out rocksdb,$(1)))
extras = $(patsubst %,[%],$(if $(has_rocksdb),$(EXTRAS_$(1)),$(call without_rocksdb,$(EXTRAS_$(1)))))

# Which versions of the dependencies an environment gets: those of constraints.txt, or the oldest that setup.cfg allows,
# or the newest that there are.
# Streamlit needs an older pyarrow than the one that is pinned, so its environment chooses its own.
CONSTRAINTS_lowest := build/lowest.txt
CONSTRAINTS_integrations := build/any-pyarrow.txt
constraint = $(if $(filter newest,$(1)),,--constraint $(or $(CONSTRAINTS_$(1)),constraints.txt))

CHECKS := .venv/checks/bin
# pytest in an environment, against its wheel.
pytest_in = RINGHOLD_TEST_INSTALLED=1 .venv/$(1)/bin/pytest --confcutdir=tests --every=$(EVERY)
PYTEST = $(call pytest_in,checks)
# Whole files side by side, those that take longest (tests/cluster) first.
SIDE_BY_SIDE = --numprocesses=$(WORKERS) --dist=loadfile --no-loadscope-reorder --durations=15
# Without one of these, pytest runs only the tests that have no marker.
TIERS_OF_CI := -m "not exhaustive"
ALL_TIERS := -m ""

# Builds the wheel in an empty directory of its own: setuptools would ship what an earlier build has left there, and CI
# builds two wheels at once.
build_wheel = rm -rf build/wheel/$(1) && mkdir -p build/wheel/$(1) && \
	printf '[build]\nbuild_base = %s\n[egg_info]\negg_base = %s\n' build/wheel/$(1) build/wheel/$(1) >build/wheel/$(1)/cfg && \
	DIST_EXTRA_CONFIG=build/wheel/$(1)/cfg .venv/$(1)/bin/python -m pip wheel -q --no-deps --no-build-isolation --wheel-dir build/wheel/$(1) .
# An environment that this run has made has the current wheel already.
reinstall = $(if $(filter $(1),$(NEW_ENVIRONMENTS)),:,$(call build_wheel,$(1)) && \
	.venv/$(1)/bin/python -m pip install -q --no-deps --force-reinstall build/wheel/$(1)/*.whl)

# uv installs several times faster than pip, but ignores pip's configuration. So pip does the work if it is configured
# with an index, or if uv fails, for example behind a proxy that only pip knows.
install = { ! .venv/$(1)/bin/python -m pip config list | grep index >/dev/null && \
	.venv/$(1)/bin/python -m pip install -q --only-binary uv --constraint constraints.txt uv && \
	.venv/$(1)/bin/uv pip install -q --python .venv/$(1) $(2); } || \
	{ .venv/$(1)/bin/python -m pip install -q --upgrade pip && .venv/$(1)/bin/python -m pip install -q --no-compile $(2); }

# The groups of the help, each a title and patterns of names. A target stands in the first group that it matches.
EVERYDAY_GROUP := Everyday targets: demo test ci test-all dev lint docs image clean help-all
HELP_GROUPS := \
	$(EVERYDAY_GROUP); \
	Install programs: .*-tools; \
	More tests: test-.* types layers coverage mutants; \
	Faults and random input: sim sim-.* fuzz chaos power durability upgrade-crashes lost-disks-test; \
	Release: release release-check audit workflows-check dist dist-test release-fixtures surface; \
	Tests with other programs: .*-test openapi-check; \
	Measure: bench performance drill demo-scale; \
	Generated files: proto proto-check client client-check openapi reference scenarios constraints console-pictures; \
	Other: .*

.PHONY: help
help:
	@awk -F ':.*## ' -v groups='$(EVERYDAY_GROUP)' -f scripts/help.awk $(MAKEFILE_LIST)

.PHONY: help-all
help-all: ## List all targets.
	@awk -F ':.*## ' -v groups='$(HELP_GROUPS)' -f scripts/help.awk $(MAKEFILE_LIST)

$(PYTHON_STAMP):
	@test -n "$(INTERPRETER)" || { echo "Ringhold needs Python 3.11 or newer with its venv module (Debian: apt install" \
		"python3-venv); neither $(PYTHON) nor python3.11 to python3.15 on the PATH is. Name one: make PYTHON=..." >&2; exit 1; }
	mkdir -p .venv
	rm -f .venv/made-with-*
	touch $@

.venv/%/ready: setup.cfg pyproject.toml constraints.txt $(PYTHON_STAMP)
	@echo "Installing Ringhold and its dependencies into .venv/$* ..."
	rm -rf .venv/$*
	$(ENVIRONMENT_PYTHON) -m venv .venv/$*
	.venv/$*/bin/python -m pip install -q --no-compile --upgrade setuptools
	$(call build_wheel,$*)
	sed -n 's/^    \([a-z0-9-]*\)>=/\1==/p' setup.cfg >build/lowest.txt
	sed '/^pyarrow==/d' constraints.txt >build/any-pyarrow.txt
	$(call install,$*,$(call constraint,$*) $(GROUPS_$*) "$$(echo build/wheel/$*/*.whl)$(call extras,$*)")
	touch $@
	$(eval NEW_ENVIRONMENTS += $*)

.PHONY: installed
installed: .venv/checks/ready
	$(call reinstall,checks)

# Pyright does not follow the import hook of an editable install, so it finds the package by the link.
.PHONY: dev
dev: .venv/dev/ready ## An environment in .venv/dev that runs this clone's source, for single tests and your editor.
	.venv/dev/bin/python -m pip install -q --no-deps --no-build-isolation --editable .
	mkdir -p .venv/source
	ln -sfn ../.. .venv/source/ringhold
	echo "Try: .venv/dev/bin/pytest tests/unit/ring"

.PHONY: demo
demo: .venv/demo/ready ## Three nodes on this machine with a real data set; Ctrl-C stops them.
	$(call reinstall,demo)
	.venv/demo/bin/python -m scripts.demo

.PHONY: demo-scale
demo-scale: .venv/scale/ready ## From 1 node to 7 and back to 3 under load, with a picture (make demo-scale DEMO_SCALE="--help").
	$(call reinstall,scale)
	.venv/scale/bin/python -m scripts.demo_scale $(DEMO_SCALE)

# The checks of the source use one core, and so does the collection of the tests. So both run side by side.
.PHONY: test
test: WORKERS = 2
test: installed ## Lint, types and the quick tests: about five minutes.
	$(MAKE) --keep-going --old-file=installed lint layers types >build/source-checks.log 2>&1 & checks=$$!; status=0; \
	$(PYTEST) $(SIDE_BY_SIDE) tests || status=$$?; \
	if wait $$checks; then echo "Lint, layers and types have passed."; else status=$$?; cat build/source-checks.log; fi; \
	exit $$status

.PHONY: ci
ci: ## What CI runs: make test, the long tests and three versions of Python: about 22 minutes.
	.ci/run

.PHONY: test-busy
test-busy: ## make test, RUNS times in a row, next to one busy loop for each core.
	trap 'kill $$(jobs -p)' EXIT; \
	for _ in $$(seq "$$(getconf _NPROCESSORS_ONLN)"); do while :; do :; done & done; \
	for _ in $$(seq $(RUNS)); do $(MAKE) test; done

# In a variable, because `make --dry-run` runs every line that names $(MAKE).
BUILD_SITE = $(MAKE) docs

# The site and the seeds (0 belongs to `make test`) use one core each, and never wait. At the lowest priority they get
# the time in which the long tests wait for their nodes.
.PHONY: test-long
test-long: installed ## The rest of CI: the site, more seeds of the simulator, and the tests marked `long`.
	nice -n 19 $(BUILD_SITE) >build/site.log 2>&1 & site=$$!; \
	nice -n 19 env $(PYTEST) --timeout=3600 --first-seed=1 --seeds=$$(($(CI_SEEDS) - 1)) tests/simulation/test_seeds.py \
		>build/seeds.log 2>&1 & seeds=$$!; status=0; \
	$(PYTEST) $(SIDE_BY_SIDE) -m "long and not exhaustive" $(LONG_TESTS) || status=$$?; \
	wait $$site || status=$$?; wait $$seeds || status=$$?; \
	cat build/site.log build/seeds.log; exit $$status

NEEDS_ALL_CORES := tests/cluster/membership/test_large_cluster.py
# A release runs all exhaustive tests of these files, because it promises to open what any release stored.
# `make upgrade-crashes` runs the one that is left out.
UPGRADE_TESTS := tests/cluster/upgrades/test_rolling_upgrade.py \
	$(filter-out %/test_upgrade_crashes.py,$(sort $(wildcard tests/releases/test_*.py)))
LOST_DISKS_TESTS := tests/cluster/disks/test_lost_disks.py
# Hosts x nodes on each.
LARGE_CLUSTERS := 4x3 8x3

.PHONY: test-exhaustive
test-exhaustive: installed ## The tests marked `exhaustive`, for which CI has no time.
	$(PYTEST) --numprocesses=$(WORKERS) --dist=worksteal -m exhaustive --timeout=1800 --durations=25 \
		$(addprefix --ignore=,$(NEEDS_ALL_CORES) $(UPGRADE_TESTS) $(LOST_DISKS_TESTS)) tests
	$(PYTEST) $(SIDE_BY_SIDE) -m exhaustive --every=1 $(UPGRADE_TESTS)
	for size in $(LARGE_CLUSTERS); do LARGE_CLUSTER=$$size $(PYTEST) -m exhaustive $(NEEDS_ALL_CORES); done

.PHONY: test-properties
test-properties: installed ## The properties with more examples, which are new in each run.
	$(PYTEST) --numprocesses=$(WORKERS) $(TIERS_OF_CI) --hypothesis-profile=exhaustive --timeout=900 tests/property

# What CI runs, then the stages that need other programs or versions, then larger doses of faults and random input.
ALL_STAGES := test-tools test test-long test-exhaustive \
	chart-test grpc-test languages-test console-test backup-test mongodb-test integrations-test monitoring-test \
	kubernetes-test image-test test-other-python test-lowest test-newest \
	test-properties sim sim-links sim-crashes sim-transactions \
	upgrade-crashes lost-disks-test power durability chaos runbooks-test openapi-check fuzz drill

# The doses of `make release`. A stage that is not listed runs whole. CI runs test and test-long whole for each commit.
ifeq ($(DOSE),small)
test: EVERY = 10
test-long: CI_SEEDS = 2
test-long: LONG_TESTS = tests/releases
test-exhaustive kubernetes-test: EVERY = 5
test-exhaustive: LARGE_CLUSTERS = 4x3
mongodb-test test-properties: EVERY = 3
backup-test integrations-test: EVERY = 6
test-other-python test-lowest test-newest: EVERY = 20
sim: SEEDS = 4
sim: FIRST_SEED = $(CI_SEEDS)
sim-links: SIM = --seeds 1
sim-crashes: SIM = --every 101
sim-transactions: SIM = --every 11
upgrade-crashes: EVERY = 2
power: CUTS = 200
durability: ROUNDS = 3
chaos: CHAOS = --seconds 5
openapi-check: OPENAPI_SECONDS = 60
fuzz: FUZZ = --seconds 3
drill: RECORDS = 50000
drill: DRILL = --writes 100 --stop-s 20
else ifneq ($(filter-out full,$(DOSE)),)
$(error DOSE is small or full, not $(DOSE))
endif

.PHONY: test-all
test-all: ## Every test, in stages, with a summary: hours, on Debian as root (make test-all STAGES="chart-test sim").
	CI=true $(INTERPRETER) scripts/stages.py $(or $(STAGES),$(ALL_STAGES))

.PHONY: test-other-python
test-other-python: .venv/other-python/ready ## The tests of make test with a second version of Python (OTHER_PYTHON=python3.13).
	$(call reinstall,other-python)
	$(call pytest_in,other-python) $(SIDE_BY_SIDE) $(OTHER_PYTHON_TESTS)

.venv/other-python/ready: ENVIRONMENT_PYTHON = $(or $(OTHER_PYTHON),$(error No second version of Python 3.11 or newer \
	is on the PATH or known to pyenv. Name one: make OTHER_PYTHON=...))

test_versions = $(call reinstall,$(1)) && \
	$(call pytest_in,$(1)) $(SIDE_BY_SIDE) $(TIERS_OF_CI) tests/unit tests/property

.PHONY: test-lowest
test-lowest: .venv/lowest/ready ## Unit and property tests with the oldest dependencies that setup.cfg allows.
	$(call test_versions,lowest)

# The oldest dependencies have no wheels for the newest Python, so they get the one that generates the stubs.
OLD_PYTHON ?= $(shell $(INTERPRETER) -c 'from scripts.proto import suitable_interpreter as find; print(find() or "")')
.venv/lowest/ready: ENVIRONMENT_PYTHON = $(or $(OLD_PYTHON),$(error The oldest dependencies need Python 3.11 or 3.12 \
	on the PATH. Or name one: make OLD_PYTHON=...))

.PHONY: test-newest
test-newest: .venv/newest/ready ## Unit and property tests with the newest dependencies that there are.
	$(call test_versions,newest)

.PHONY: constraints
constraints: .venv/checks/ready ## Renew constraints.txt with the newest versions of all dependencies.
	mkdir -p build && echo pyarrow >build/overrides.txt
	$(CHECKS)/uv pip compile --quiet --upgrade --universal --python-version 3.11 --no-header --no-annotate \
		--overrides build/overrides.txt \
		--all-extras --group pyproject.toml:test --group pyproject.toml:lint --group pyproject.toml:bench \
		--group pyproject.toml:mutants --group pyproject.toml:fuzz --group pyproject.toml:openapi \
		--group pyproject.toml:docs --group pyproject.toml:browser --group pyproject.toml:integrations \
		--group pyproject.toml:plots --group pyproject.toml:release --group pyproject.toml:audit \
		--group pyproject.toml:workflows --output-file build/constraints.txt setup.cfg
	{ head -n 1 constraints.txt; cat build/constraints.txt; } >build/constraints.new
	mv build/constraints.new constraints.txt

# sqlitedict's CVE-2024-35515 is in its default codecs, which Ringhold replaces. See SECURITY.md.
.PHONY: audit
audit: .venv/audit/ready ## Look for known vulnerabilities in the pins of the runtime, then of the tools; needs the internet.
	.venv/audit/bin/python scripts/pins.py build/pins
	status=0; for part in runtime tools; do echo "Auditing the pins of the $$part ..."; \
		.venv/audit/bin/pip-audit --strict --no-deps --disable-pip --progress-spinner off \
			--ignore-vuln CVE-2024-35515 --requirement build/pins/$$part.txt || status=$$?; \
	done; exit $$status

.PHONY: workflows-check
workflows-check: .venv/workflows/ready ## Lint the files in .github/ and .ci/run (needs micromamba).
	test -x .venv/actionlint/bin/actionlint || \
		micromamba create -y -q -p "$(CURDIR)/.venv/actionlint" --override-channels -c conda-forge actionlint shellcheck
	.venv/actionlint/bin/actionlint -shellcheck .venv/actionlint/bin/shellcheck
	.venv/actionlint/bin/shellcheck .ci/run
	.venv/workflows/bin/check-jsonschema --builtin-schema vendor.github-workflows .github/workflows/*.yml
	.venv/workflows/bin/check-jsonschema --builtin-schema vendor.renovate .github/renovate.json
	.venv/workflows/bin/zizmor --offline --quiet --persona pedantic .github/workflows

.PHONY: lint
lint: .venv/checks/ready proto-check client-check ## Style of Python (ruff) and of the contract (buf); generated code is fresh.
	$(CHECKS)/ruff check .
	$(CHECKS)/ruff format --check .
	$(CHECKS)/buf lint

.PHONY: types
types: installed ## mypy --strict over the installed package. Tests check the typed examples of the documentation.
	$(CHECKS)/mypy --strict -p ringhold

.PHONY: layers
layers: installed ## The import rules between the layers.
	$(CHECKS)/lint-imports

.PHONY: coverage
coverage: installed ## Which lines and branches the unit tests, properties and simulations reach.
	RINGHOLD_TEST_INSTALLED=1 $(CHECKS)/python scripts/measure_coverage.py $(SIDE_BY_SIDE) $(TIERS_OF_CI)

.PHONY: mutants
mutants: .venv/mutants/ready ## Small changes to raft/ and statemachine/ that no test notices (make mutants MUTANTS="*log*").
	.venv/mutants/bin/python scripts/find_mutants.py $(MUTANTS)

.PHONY: fuzz
fuzz: .venv/fuzz/ready ## Look for input that no decoder handles, a minute each (make fuzz FUZZ="--seconds 600 --target topologies").
	$(call reinstall,fuzz)
	cd tests && ../.venv/fuzz/bin/python -m fuzz $(if $(DOSE),--only-findings) $(FUZZ)

# Atheris has no wheel for the newest Python.
.venv/fuzz/ready: ENVIRONMENT_PYTHON = $(or $(OLD_PYTHON),$(INTERPRETER))

.PHONY: scenarios
scenarios: installed ## Renew the expected output of the Raft scenarios; git diff then shows what has changed.
	$(PYTEST) --rewrite-scenarios tests/unit/node/state/raft/test_scenarios.py

.PHONY: upgrade-crashes
upgrade-crashes: installed ## Kill `ringhold upgrade` at every step, on both engines.
	$(PYTEST) --numprocesses=$(WORKERS) -m exhaustive --every-step --timeout=900 tests/releases/test_upgrade_crashes.py

.PHONY: lost-disks-test
lost-disks-test: installed ## Follow the runbook after every combination of lost, incomplete and restored disks.
	$(PYTEST) --numprocesses=$(WORKERS) $(ALL_TIERS) --timeout=900 $(LOST_DISKS_TESTS)

.PHONY: release-fixtures
release-fixtures: installed ## Let the earlier releases write the data directories that tests/releases/fixtures lacks.
	cd tests && ../$(CHECKS)/python -m releases.stopped_clusters
	cd tests && ../$(CHECKS)/python -m releases.local_directory
	cd tests && ../$(CHECKS)/python -m releases.unfinished_work

.PHONY: sim
sim: installed ## The simulator over the first SEEDS seeds, or over new ones for a time (make sim MINUTES=60).
ifeq ($(MINUTES),)
	$(PYTEST) --first-seed=$(FIRST_SEED) --seeds=$(SEEDS) tests/simulation/test_seeds.py
else
	cd tests && ../$(CHECKS)/python -m simulation --minutes $(MINUTES) $(SIM)
endif

.PHONY: sim-bugs
sim-bugs: installed ## Plant each known bug; print the first seed of the simulator that detects it.
	cd tests && ../$(CHECKS)/python -m simulation bugs

.PHONY: sim-crashes
sim-crashes: installed ## Crash each machine at every step of a join and a decommission, in the simulator.
	cd tests && ../$(CHECKS)/python -m simulation crashes $(SIM)

.PHONY: sim-transactions
sim-transactions: installed ## Crash each party of a transaction at every step, in the simulator.
	cd tests && ../$(CHECKS)/python -m simulation transaction-crashes $(SIM)

.PHONY: sim-links
sim-links: installed ## Break each carrier of one node in the simulator; print the slowest calls.
	cd tests && ../$(CHECKS)/python -m simulation links $(SIM)

.PHONY: power
power: installed ## Cut the power on recordings of both engines: CUTS times on each (make power CUTS=20000).
	cd tests && ../$(CHECKS)/python -m power --cuts $(CUTS)

.PHONY: durability
durability: installed ## Kill nodes under load and check every acknowledged write: ROUNDS rounds on each engine.
	cd tests && ../$(CHECKS)/python -m chaos.durability --engine sqlite --rounds $(ROUNDS)
	cd tests && ../$(CHECKS)/python -m chaos.durability --engine rocksdb --rounds $(ROUNDS)

.PHONY: chaos
chaos: installed ## Network faults and hostile connections, on a real cluster; needs root (make chaos CHAOS="--help").
	cd tests && ../$(CHECKS)/python -m chaos $(CHAOS)

.PHONY: runbooks-test
runbooks-test: installed ## Run the deployment guide and the maintenance runbooks as printed; needs root (RUNBOOKS="add heal").
	cd tests && ../$(CHECKS)/python -m runbooks $(RUNBOOKS)

.PHONY: backup-test
backup-test: installed ## Backups with a real S3 server (MinIO; needs micromamba), and kill -9 of each party at each step.
	@test -x .venv/minio/bin/minio || command -v minio >/dev/null || \
		micromamba create -y -q -p "$(CURDIR)/.venv/minio" --override-channels -c conda-forge minio-server
	PATH="$$PATH:$(CURDIR)/.venv/minio/bin" $(PYTEST) --timeout=900 tests/external/backup/test_s3.py tests/external/backup/test_kills.py

# Debian has an old etcd and no MongoDB, and conda-forge an old etcd. Programs below .venv/ come first on the PATH.
WITH_BENCH_TOOLS := PATH="$(CURDIR)/.venv/etcd/bin:$(CURDIR)/.venv/ghz/bin:$(CURDIR)/.venv/mongodb/programs:$(CURDIR)/.venv/postgresql/programs:$$PATH"

.PHONY: mongodb-tools
mongodb-tools: ## Install MongoDB below .venv/ (needs micromamba).
	@if .venv/mongodb/programs/mongod --version 2>/dev/null | grep -F "db version v$(MONGODB_VERSION)." >/dev/null; then :; \
	elif command -v micromamba >/dev/null; then rm -rf .venv/mongodb && \
		micromamba create -y -q -p "$(CURDIR)/.venv/mongodb" --override-channels -c conda-forge mongodb=$(MONGODB_VERSION) && \
		mkdir -p .venv/mongodb/programs && ln -sf ../bin/mongod .venv/mongodb/programs/; \
	else command -v mongod >/dev/null || echo "Without MongoDB: put micromamba or your own mongod on the PATH." >&2; fi

.PHONY: mongodb-test
mongodb-test: .venv/mongodb-client/ready mongodb-tools ## 10,000 generated filters, orders, sums and list changes, compared with MongoDB.
	$(call reinstall,mongodb-client)
	$(WITH_BENCH_TOOLS) $(call pytest_in,mongodb-client) --timeout=900 \
		tests/external/mongodb/test_mongodb.py

.PHONY: bench-tools
bench-tools: mongodb-tools ghz-tools ## Install MongoDB, PostgreSQL, etcd and ghz (both need Go) below .venv/, for benchmarks.
	@if .venv/postgresql/programs/postgres --version 2>/dev/null | grep -F ") $(POSTGRESQL_VERSION)." >/dev/null; then :; \
	elif command -v micromamba >/dev/null; then rm -rf .venv/postgresql && \
		micromamba create -y -q -p "$(CURDIR)/.venv/postgresql" --override-channels -c conda-forge postgresql=$(POSTGRESQL_VERSION) && \
		mkdir -p .venv/postgresql/programs && ln -sf ../bin/postgres ../bin/initdb .venv/postgresql/programs/; \
	else command -v postgres >/dev/null || echo "Without PostgreSQL: put micromamba or your own postgres on the PATH." >&2; fi
	@if .venv/etcd/bin/etcd --version 2>/dev/null | grep -x "etcd Version: $(ETCD_VERSION)" >/dev/null; then :; \
	elif rm -rf .venv/etcd && mkdir -p .venv/etcd && command -v go >/dev/null && (cd .venv/etcd && go mod init etcd && \
		go get go.etcd.io/etcd/server/v3@v$(ETCD_VERSION) && go build -o bin/etcd go.etcd.io/etcd/server/v3); then :; \
	else echo "etcd $(ETCD_VERSION) was not built: put a current Go on the PATH. Any etcd on the PATH is used." >&2; fi

.PHONY: ghz-tools
ghz-tools: ## Install ghz below .venv/ (needs Go).
	@if .venv/ghz/bin/ghz --version 2>&1 | grep -x "v$(GHZ_VERSION)" >/dev/null; then :; \
	elif command -v go >/dev/null && GOBIN="$(CURDIR)/.venv/ghz/bin" \
		go install -ldflags "-X main.version=v$(GHZ_VERSION)" github.com/bojand/ghz/cmd/ghz@v$(GHZ_VERSION); then :; \
	else echo "ghz $(GHZ_VERSION) was not built: put a current Go on the PATH. Any ghz on the PATH is used." >&2; fi

.PHONY: bench
bench: .venv/bench/ready bench-tools ## All tables of the benchmarks; or what BENCH says (make bench BENCH="gateway --quick").
	$(call reinstall,bench)
	$(WITH_BENCH_TOOLS) .venv/bench/bin/python -m benchmarks $(BENCH)

.PHONY: performance
performance: .venv/bench/ready bench-tools ## Measure what the manual shows and rewrite its page: 45 minutes; or STAGES="comparison".
	$(call reinstall,bench)
	$(WITH_BENCH_TOOLS) .venv/bench/bin/python -m benchmarks.manual $(STAGES)

.PHONY: drill
drill: .venv/bench/ready ## Grow, stop, heal and shrink a cluster under load (make drill RECORDS=1000000 DRILL="--engine sqlite").
	$(call reinstall,bench)
	.venv/bench/bin/python -m benchmarks.copies.drill $(RECORDS) $(DRILL)

.PHONY: proto
proto: ## Write the generated protobuf and gRPC stubs.
	$(INTERPRETER) scripts/proto.py

.PHONY: proto-check
proto-check: ## Fail if a generated stub is stale.
	$(INTERPRETER) scripts/proto.py --check

.PHONY: client
client: .venv/checks/ready ## Write the blocking client, which is generated from the asynchronous one.
	$(CHECKS)/python scripts/client.py

.PHONY: client-check
client-check: .venv/checks/ready ## Fail if the blocking client is stale.
	$(CHECKS)/python scripts/client.py --check

.PHONY: reference
reference: installed ## Write the generated parts of docs/reference; after a change of routes, run make openapi first.
	$(CHECKS)/python -m scripts.reference

.PHONY: openapi
openapi: installed ## Write api/openapi.json from the routes and models in node/server/rest.
	$(CHECKS)/python -m scripts.openapi

.PHONY: surface
surface: installed ## Record what the last release offers to programs (make surface RELEASE=COMMIT).
	cd tests && ../$(CHECKS)/python -m surface $(RELEASE)

.PHONY: public-names
public-names: installed ## Write the list of public Python names, after you have decided on a new one.
	cd tests && ../$(CHECKS)/python -m surface.public_names

# openapi-python-client needs older versions of httpx and typer than constraints.txt has, so it gets its own environment.
.PHONY: openapi-check
openapi-check: installed ## Use clients generated from api/openapi.json, and run schemathesis for ten minutes (Debian).
	$(call install_missing,npm:npm javac:default-jdk-headless mvn:maven)
	test -x .venv/generators/bin/pip || $(INTERPRETER) -m venv .venv/generators
	.venv/generators/bin/pip install -q openapi-python-client==$(OPENAPI_PYTHON_CLIENT_VERSION)
	mvn -q -B dependency:copy -Dartifact=org.openapitools:openapi-generator-cli:$(OPENAPI_GENERATOR_VERSION) \
		-DoutputDirectory=.venv/generators -Dmdep.stripVersion -Dmdep.overWriteReleases
	npm install --silent --no-save --ignore-scripts --prefix .venv/generators typescript@$(TYPESCRIPT_VERSION)
	$(PYTEST) tests/external/openapi/test_generated_clients.py
	$(PYTEST) $(ALL_TIERS) --capture=no --timeout=1200 --schemathesis-seconds=$(OPENAPI_SECONDS) tests/cluster/protocols/test_openapi.py

.PHONY: docs
docs: .venv/docs/ready ## Build the manual as a site in build/site, with search and the Python API; a warning is an error.
	$(call reinstall,docs)
	rm -rf build/site build/doctrees
	.venv/docs/bin/sphinx-build -q -W --doctree-dir build/doctrees docs build/site
	@echo "Open build/site/index.html"

.PHONY: image
image: ## Build the container image ringhold:VERSION (make image BASE_IMAGE=... to build on another Python).
	$(DOCKER) build $(BASE_IMAGE:%=--build-arg BASE_IMAGE=%) --tag ringhold:$(VERSION) .

.PHONY: image-test
image-test: installed image-tools ## Build the image without Docker, run it and check it (Debian, as root).
	BASE_IMAGE="$(BASE_IMAGE)" $(PYTEST) --timeout=1500 tests/external/image/test_image.py

# Pairs COMMAND:PACKAGE of conda-forge. The control plane runs with a feature gate that later versions may lack.
KUBERNETES_TOOLS := kube-apiserver:kubernetes-server=1.34 kube-controller-manager:kubernetes-server=1.34 \
	kube-scheduler:kubernetes-server=1.34 kubectl:kubernetes-client=1.34 etcd:etcd coredns:coredns \
	helm:kubernetes-helm minio:minio-server docker-compose:docker-compose
WITH_KUBERNETES_TOOLS := PATH="$$PATH:$(CURDIR)/.venv/kubernetes/bin:$(CURDIR)/.venv/ghz/bin:/usr/sbin"

.PHONY: kubernetes-tools
kubernetes-tools: ## Install below .venv/ what the PATH lacks of Kubernetes, CoreDNS, Helm, MinIO and Compose (needs micromamba).
	@missing=$$(for pair in $(KUBERNETES_TOOLS); do \
		$(WITH_KUBERNETES_TOOLS) command -v "$${pair%:*}" >/dev/null || echo "$${pair#*:}"; done | sort -u); \
	if [ -n "$$missing" ]; then \
		command -v micromamba >/dev/null || { echo "Put micromamba on the PATH, or the programs of:" $$missing >&2; exit 1; }; \
		if [ -d .venv/kubernetes/conda-meta ]; then verb=install; else verb=create; fi; \
		micromamba $$verb -y -q -p "$(CURDIR)/.venv/kubernetes" --override-channels -c conda-forge $$missing; fi

.PHONY: kubernetes-test
kubernetes-test: installed kubernetes-tools ghz-tools ## Manifests, chart and runbooks on a real control plane; needs root (KUBERNETES=tests/external/kubernetes/test_chart.py).
	$(WITH_KUBERNETES_TOOLS) tests/external/kubernetes/isolate.sh env $(PYTEST) --verbose --timeout=900 $(KUBERNETES)

.PHONY: chart-test
chart-test: installed kubernetes-tools ## Render the Helm chart and compose.yaml, and check them without a control plane.
	$(WITH_KUBERNETES_TOOLS) env $(PYTEST) tests/external/chart/test_rendering.py

.PHONY: release
release: export DOSE ?= small
release: release-check ## Run every stage in a small dose (or DOSE=full), build dist/ and run it; goes on where it failed.
	CI=true $(INTERPRETER) scripts/stages.py --remember "$$(git rev-parse HEAD) $(DOSE)" $(ALL_STAGES)
	$(MAKE) --no-print-directory dist dist-test

.PHONY: release-check
release-check: ## Fail if changes are uncommitted, or if the changelog has no date for this version.
	$(INTERPRETER) scripts/release.py check

.PHONY: dist
dist dist-test: KUBERNETES_TOOLS := helm:kubernetes-helm
dist: .venv/release/ready kubernetes-tools ## Wheels, sdist, chart, image, SBOMs and checksums of this commit (make dist IMAGE_BUILDER=none).
	$(WITH_KUBERNETES_TOOLS) .venv/release/bin/python scripts/release.py build

.PHONY: dist-test
dist-test: .venv/release/ready kubernetes-tools ## Install each file of dist/ outside of the clone, and run three nodes and a query.
	$(call reinstall,release)
	$(WITH_KUBERNETES_TOOLS) $(call pytest_in,release) --timeout=900 \
		tests/external/artefacts/test_artefacts.py

.PHONY: languages-test
languages-test: installed languages-tools ## Run the Go, Node.js and Java examples, and their channels while nodes fail, also behind nginx.
	$(PYTEST) --timeout=900 tests/external/languages/test_*.py

.PHONY: grpc-test
grpc-test: installed grpc-tools ## The gRPC server under h2spec, gRPC's interop cases, grpclib, nginx, HAProxy and floods.
	$(PYTEST) --timeout=900 tests/external/grpc/test_protocol.py tests/external/grpc/test_floods.py \
		tests/external/grpc/test_grpclib.py tests/external/grpc/test_proxies.py

.PHONY: monitoring-test
monitoring-test: installed monitoring-tools ## Test the alerts and the dashboard with real nodes and Prometheus (Debian), for about seven minutes.
	promtool test rules manifests/monitoring/alerts-test*.yaml
	$(PYTEST) --timeout=900 tests/external/monitoring/test_early_warnings.py tests/external/monitoring/test_monitoring.py

# Takes pairs COMMAND:PACKAGE, and installs Debian's package for each command that is missing.
install_missing = @missing=$$(for pair in $(1); do \
		PATH="$$PATH:/usr/sbin" command -v "$${pair%:*}" >/dev/null || echo "$${pair\#*:}"; done); \
	if [ -n "$$missing" ]; then \
		if [ "$$(id -u)" = 0 ]; then run=; else run="sudo -n"; fi; \
		$$run apt-get update -qq && $$run env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq $$missing; fi

.PHONY: grpc-tools
grpc-tools: ## Install what make grpc-test needs (Debian): Go, HAProxy, nginx.
	$(call install_missing,go:golang-go haproxy:haproxy nginx:nginx-light)

.PHONY: languages-tools
languages-tools: ## Install what make languages-test needs (Debian): Go, npm, a JDK, Maven, nginx, protoc.
	$(call install_missing,go:golang-go npm:npm javac:default-jdk-headless mvn:maven nginx:nginx-light protoc:protobuf-compiler)

.PHONY: console-tools
console-tools: ## Install what make console-test needs (Debian): chromium, npm.
	$(call install_missing,chromium:chromium npm:npm)

.PHONY: console-test
console-test: .venv/browser/ready console-tools ## Use the console of three nodes in Chromium, and check it with axe-core.
	$(call reinstall,browser)
	npm install --silent --no-save --ignore-scripts --prefix .venv/axe axe-core@$(AXE_VERSION)
	$(call pytest_in,browser) tests/external/console/test_console.py

.PHONY: console-pictures
console-pictures: .venv/browser/ready console-tools ## Pictures of all pages of the console in build/console, and that of the README.
	$(call reinstall,browser)
	cd tests && ../.venv/browser/bin/python -m external.console.pictures ../build/console
	cp build/console/readme.png docs/operate/console.png

.PHONY: integrations-tools
integrations-tools: ## Install what make integrations-test needs (Debian): redis-server, as the broker of Celery.
	$(call install_missing,redis-server:redis-server)

.PHONY: integrations-test
integrations-test: .venv/integrations/ready integrations-tools ## The integrations under their frameworks' own tests (INTEGRATIONS=tests/external/integrations/test_django.py).
	$(call reinstall,integrations)
	$(call pytest_in,integrations) --timeout=900 $(INTEGRATIONS)

.PHONY: test-tools
test-tools: power-tools ## Install the programs without which tests are skipped (Debian, Ubuntu).
	$(call install_missing,curl:curl etcd:etcd-server go:golang-go ip:iproute2 mount:mount nginx:nginx-light npm:npm \
		openssl:openssl unshare:util-linux)

.PHONY: power-tools
power-tools: ## Install what the tests of power cuts need (Debian, Ubuntu): a C compiler. Without, they are skipped.
	$(call install_missing,cc:gcc cc:libc6-dev)

.PHONY: image-tools
image-tools: ## Install what make image-test needs (Debian): buildah, mmdebstrap, socat.
	$(call install_missing,buildah:buildah mmdebstrap:mmdebstrap ip:iproute2 socat:socat curl:curl)

.PHONY: monitoring-tools
monitoring-tools: ## Install what make monitoring-test needs (Debian): prometheus, with promtool.
	$(call install_missing,prometheus:prometheus)

.PHONY: clean
clean: ## Remove environments, builds and caches.
	rm -rf .venv .venv-proto build dist *.egg-info .hypothesis .mypy_cache .pytest_cache .ruff_cache .import_linter_cache
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
