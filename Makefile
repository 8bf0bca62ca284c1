# One command per need, the same on a laptop and in CI. Each makes the virtual environment that it uses below .venv/
# and needs Python >= 3.14, git, make, bash and pip's index, nothing else; a change of PYTHON, setup.cfg or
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

PYTHON ?=
WORKERS ?= 3
EVERY ?= 1
STAGES ?=
DEMO_SCALE ?=
DOCKER ?= docker
BASE_IMAGE ?=
VERSION := $(shell sed -n 's/^version = //p' setup.cfg)

# The other targets are beside the code that they run.
include scripts/environments.mk
include tests/targets.mk
include tests/external/targets.mk
include benchmarks/targets.mk
include scripts/generators.mk
include scripts/release.mk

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
ci: ## What CI runs: make test, the long tests, and a few on the newest Python: about 20 minutes.
	.ci/run

.PHONY: test-all
test-all: ## Every test, in stages, with a summary: hours, on Debian as root (make test-all STAGES="chart-test sim").
	CI=true $(INTERPRETER) scripts/stages.py $(or $(STAGES),$(ALL_STAGES))

# Pyright does not follow the import hook of an editable install, so it finds the package by the link.
.PHONY: dev
dev: .venv/dev/ready ## An environment in .venv/dev that runs this clone's source, for single tests and your editor.
	.venv/dev/bin/python -m pip install -q --no-deps --no-build-isolation --editable .
	mkdir -p .venv/source
	ln -sfn ../.. .venv/source/ringhold
	echo "Try: .venv/dev/bin/pytest tests/unit/ring"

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

.PHONY: docs
docs: .venv/docs/ready ## Build the manual as a site in build/site, with search and the Python API; a warning is an error.
	$(call reinstall,docs)
	rm -rf build/site build/doctrees
	.venv/docs/bin/sphinx-build -q -W --doctree-dir build/doctrees docs build/site
	@echo "Open build/site/index.html"

.PHONY: image
image: ## Build the container image ringhold:VERSION (make image BASE_IMAGE=... to build on another Python).
	$(DOCKER) build $(BASE_IMAGE:%=--build-arg BASE_IMAGE=%) --tag ringhold:$(VERSION) .

.PHONY: clean
clean: ## Remove environments, builds and caches.
	rm -rf .venv .venv-proto build dist *.egg-info .hypothesis .mypy_cache .pytest_cache .ruff_cache .import_linter_cache
	find . -name __pycache__ -type d -prune -exec rm -rf {} +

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
