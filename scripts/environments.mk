# The virtual environments below .venv/, and the functions with which targets install and run programs.
# The environment NAME has the wheel with the extras EXTRAS_NAME, and the dependency groups GROUPS_NAME of pyproject.toml.

# The commands of a version of Python, for the shell. pyenv's shims run only the version in .python-version.
pythons = python$(1) "$$(pyenv root 2>/dev/null)"/versions/*/bin/python$(1)

# The first that runs, is new enough and can make environments; a name on PATH alone says nothing of the three.
# Python 3.14 comes before the machine's default, because 3.15 lacks RocksDB.
INTERPRETER := $(shell for name in $(PYTHON) $(call pythons,3.14) python3 $(call pythons,3.15); do \
	$$name -c 'import sys, ensurepip, venv; sys.exit(sys.version_info < (3, 14))' >/dev/null 2>&1 \
	&& echo $$name && break; done)
ENVIRONMENT_PYTHON = $(INTERPRETER)
PYTHON_STAMP := .venv/made-with-$(lastword $(if $(INTERPRETER),$(shell $(INTERPRETER) --version)))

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

# Takes pairs COMMAND:PACKAGE, and installs Debian's package for each command that is missing.
install_missing = @missing=$$(for pair in $(1); do \
		PATH="$$PATH:/usr/sbin" command -v "$${pair%:*}" >/dev/null || echo "$${pair\#*:}"; done); \
	if [ -n "$$missing" ]; then \
		if [ "$$(id -u)" = 0 ]; then run=; else run="sudo -n"; fi; \
		$$run apt-get update -qq && $$run env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq $$missing; fi

# Takes any of cc, go, javac, mvn and node, and fails if one is missing or too old. Debian's are too old to install.
require = @$(INTERPRETER) -I tests/support/toolchains.py $(1)

CHECKS := .venv/checks/bin
# pytest in an environment, against its wheel.
pytest_in = RINGHOLD_TEST_INSTALLED=1 .venv/$(1)/bin/pytest --confcutdir=tests --every=$(EVERY)
PYTEST = $(call pytest_in,checks)
# Whole files side by side, those that take longest (tests/cluster) first.
SIDE_BY_SIDE = --numprocesses=$(WORKERS) --dist=loadfile --no-loadscope-reorder --durations=15
# Without one of these, pytest runs only the tests that have no marker.
TIERS_OF_CI := -m "not exhaustive"
ALL_TIERS := -m ""

$(PYTHON_STAMP):
	@test -n "$(INTERPRETER)" || { echo "Ringhold needs Python 3.14 or newer with its venv module (see" \
		"docs/operate/deploy.md); there is none on the PATH or known to pyenv. Name one: make PYTHON=..." >&2; exit 1; }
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
