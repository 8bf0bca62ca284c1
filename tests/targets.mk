# The tests beyond `make test`, apart from those in external/. README.md describes them.

SEEDS ?= $(shell sed -n 's/^SEEDS_TO_MEET_ALL = //p' tests/simulation/checkers/report.py)
FIRST_SEED ?= 0
MINUTES ?=
SIM ?=
CI_SEEDS := 2
LONG_TESTS := tests
OTHER_PYTHON_TESTS ?= tests
CUTS ?= 2000
ROUNDS ?= 200
RUNS ?= 5
CHAOS ?=
RUNBOOKS ?=
MUTANTS ?=
FUZZ ?=

# What CI runs, then the stages that need other programs or versions, then larger doses of faults and random input.
ALL_STAGES := test-tools test test-long test-exhaustive \
	chart-test grpc-test languages-test console-test backup-test mongodb-test integrations-test monitoring-test \
	kubernetes-test image-test test-other-python test-lowest test-newest \
	test-properties sim sim-links sim-crashes sim-transactions \
	upgrade-crashes lost-disks-test power durability chaos runbooks-test openapi-check fuzz drill

# The doses of `make release`. A stage that is not listed runs whole. CI runs test and test-long whole for each commit.
ifeq ($(DOSE),small)
test: EVERY = 10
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

.PHONY: test-tools
test-tools: ## Install the programs without which tests are skipped (Debian, Ubuntu); check the C compiler, Go and Node.js.
	$(call install_missing,curl:curl etcd:etcd-server ip:iproute2 mount:mount nginx:nginx-light openssl:openssl \
		unshare:util-linux)
	$(call require,cc go node)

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

# The newest such Python of another version.
OTHER_PYTHON ?= $(shell own=$$($(INTERPRETER) -c 'import sys; print(sys.version_info[1])'); \
	for minor in 15 14; do [ $$minor = $$own ] || \
		for name in $(call pythons,3.$$minor); do \
			"$$name" -c 'import ensurepip, venv' >/dev/null 2>&1 && echo "$$name" && break 2; done; done)

# What differs between the versions. These tests are long, so they need a run of their own.
VERSION_TESTS := tests/releases/test_other_python.py tests/cluster/local/test_lazy_imports.py

.PHONY: test-other-python
test-other-python: .venv/other-python/ready .venv/checks/ready ## The tests of make test with a second version of Python (OTHER_PYTHON=python3.15).
	$(call reinstall,other-python)
	$(call pytest_in,other-python) $(SIDE_BY_SIDE) $(OTHER_PYTHON_TESTS)
	REPLAY_PYTHON="$(CURDIR)/.venv/checks/bin/python" $(call pytest_in,other-python) --every=1 $(TIERS_OF_CI) $(VERSION_TESTS)

.venv/other-python/ready: ENVIRONMENT_PYTHON = $(or $(OTHER_PYTHON),$(error No second version of Python 3.14 or newer \
	is on the PATH or known to pyenv. Name one: make OTHER_PYTHON=...))

test_versions = $(call reinstall,$(1)) && \
	$(call pytest_in,$(1)) $(SIDE_BY_SIDE) $(TIERS_OF_CI) tests/unit tests/property

.PHONY: test-lowest
test-lowest: .venv/lowest/ready ## Unit and property tests with the oldest dependencies that setup.cfg allows.
	$(call test_versions,lowest)

# The oldest dependencies have no wheels for the newest Python, so they get the one that generates the stubs.
OLD_PYTHON ?= $(shell $(INTERPRETER) -c 'from scripts.proto import suitable_interpreter as find; print(find() or "")')
.venv/lowest/ready: ENVIRONMENT_PYTHON = $(or $(OLD_PYTHON),$(error The oldest dependencies need Python 3.14 \
	on the PATH. Or name one: make OLD_PYTHON=...))

.PHONY: test-newest
test-newest: .venv/newest/ready ## Unit and property tests with the newest dependencies that there are.
	$(call test_versions,newest)

.PHONY: coverage
coverage: installed ## Which lines and branches the unit tests, properties and simulations reach.
	RINGHOLD_TEST_INSTALLED=1 $(CHECKS)/python scripts/measure_coverage.py $(SIDE_BY_SIDE) $(TIERS_OF_CI)

.PHONY: mutants
mutants: .venv/mutants/ready ## Small changes to raft/ and statemachine/ that no test notices (make mutants MUTANTS="*log*").
	.venv/mutants/bin/python scripts/find_mutants.py $(MUTANTS)

.PHONY: fuzz
fuzz: .venv/fuzz/ready ## Look for input that no decoder handles, a minute each (make fuzz FUZZ="--seconds 600 --target topologies").
	$(call reinstall,fuzz)
	cd tests && "$(CURDIR)"/.venv/fuzz/bin/python -m fuzz $(if $(DOSE),--only-findings) $(FUZZ)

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
release-fixtures: installed ## Let the earlier releases write the directories and backups that tests/releases/fixtures lacks.
	cd tests && "$(CURDIR)"/$(CHECKS)/python -m releases.stopped_clusters
	cd tests && "$(CURDIR)"/$(CHECKS)/python -m releases.local_directory
	cd tests && "$(CURDIR)"/$(CHECKS)/python -m releases.unfinished_work
	cd tests && "$(CURDIR)"/$(CHECKS)/python -m releases.stored_backups

.PHONY: surface
surface: installed ## Record what the last release offers to programs (make surface RELEASE=COMMIT).
	cd tests && "$(CURDIR)"/$(CHECKS)/python -m surface $(RELEASE)

.PHONY: public-names
public-names: installed ## Write the list of public Python names, after you have decided on a new one.
	cd tests && "$(CURDIR)"/$(CHECKS)/python -m surface.public_names

.PHONY: sim
sim: installed ## The simulator over the first SEEDS seeds, or over new ones for a time (make sim MINUTES=60).
ifeq ($(MINUTES),)
	$(PYTEST) --first-seed=$(FIRST_SEED) --seeds=$(SEEDS) tests/simulation/test_seeds.py
else
	cd tests && "$(CURDIR)"/$(CHECKS)/python -m simulation --minutes $(MINUTES) $(SIM)
endif

.PHONY: sim-bugs
sim-bugs: installed ## Plant each known bug; print the first seed of the simulator that detects it.
	cd tests && "$(CURDIR)"/$(CHECKS)/python -m simulation bugs

.PHONY: sim-crashes
sim-crashes: installed ## Crash each machine at every step of a join and a decommission, in the simulator.
	cd tests && "$(CURDIR)"/$(CHECKS)/python -m simulation crashes $(SIM)

.PHONY: sim-transactions
sim-transactions: installed ## Crash each party of a transaction at every step, in the simulator.
	cd tests && "$(CURDIR)"/$(CHECKS)/python -m simulation transaction-crashes $(SIM)

.PHONY: sim-links
sim-links: installed ## Break each carrier of one node in the simulator; print the slowest calls.
	cd tests && "$(CURDIR)"/$(CHECKS)/python -m simulation links $(SIM)

.PHONY: power
power: installed ## Cut the power on recordings of both engines: CUTS times on each (make power CUTS=20000).
	cd tests && "$(CURDIR)"/$(CHECKS)/python -m power --cuts $(CUTS)

.PHONY: durability
durability: installed ## Kill nodes under load and check every acknowledged write: ROUNDS rounds on each engine.
	cd tests && "$(CURDIR)"/$(CHECKS)/python -m chaos.durability --engine sqlite --rounds $(ROUNDS)
	cd tests && "$(CURDIR)"/$(CHECKS)/python -m chaos.durability --engine rocksdb --rounds $(ROUNDS)

.PHONY: chaos
chaos: installed ## Network faults and hostile connections, on a real cluster; needs root (make chaos CHAOS="--help").
	$(call require,cc)
	cd tests && "$(CURDIR)"/$(CHECKS)/python -m chaos $(CHAOS)

.PHONY: runbooks-test
runbooks-test: installed ## Run the deployment guide and the maintenance runbooks as printed; needs root (RUNBOOKS="add heal").
	cd tests && "$(CURDIR)"/$(CHECKS)/python -m runbooks $(RUNBOOKS)
