# The measurements, and the installers of the programs that they compare with. README.md describes them.

BENCH ?=
RECORDS ?= 100000
DRILL ?=
ETCD_VERSION ?= 3.7.5
GHZ_VERSION ?= 0.121.0
# conda-forge builds version 8 with debug checks, which would make it an unfair opponent.
MONGODB_VERSION ?= 7.0
POSTGRESQL_VERSION ?= 18

# Debian has an old etcd and no MongoDB, and conda-forge an old etcd. Programs below .venv/ come first on the PATH.
WITH_BENCH_TOOLS := PATH="$(CURDIR)/.venv/etcd/bin:$(CURDIR)/.venv/ghz/bin:$(CURDIR)/.venv/mongodb/programs:$(CURDIR)/.venv/postgresql/programs:$$PATH"

.PHONY: bench
bench: .venv/bench/ready bench-tools ## All tables of the benchmarks; or what BENCH says (make bench BENCH="gateway --quick").
	$(call reinstall,bench)
	$(WITH_BENCH_TOOLS) .venv/bench/bin/python -m benchmarks $(BENCH)

.PHONY: performance
performance: .venv/bench/ready bench-tools ## Measure what the manual shows and rewrite its page: 50 minutes; or STAGES="comparison".
	$(call reinstall,bench)
	$(WITH_BENCH_TOOLS) .venv/bench/bin/python -m benchmarks.manual $(STAGES)

.PHONY: drill
drill: .venv/bench/ready ## Grow, stop, heal and shrink a cluster under load (make drill RECORDS=1000000 DRILL="--engine sqlite").
	$(call reinstall,bench)
	.venv/bench/bin/python -m benchmarks.copies.drill $(RECORDS) $(DRILL)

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

.PHONY: mongodb-tools
mongodb-tools: ## Install MongoDB below .venv/ (needs micromamba).
	@if .venv/mongodb/programs/mongod --version 2>/dev/null | grep -F "db version v$(MONGODB_VERSION)." >/dev/null; then :; \
	elif command -v micromamba >/dev/null; then rm -rf .venv/mongodb && \
		micromamba create -y -q -p "$(CURDIR)/.venv/mongodb" --override-channels -c conda-forge mongodb=$(MONGODB_VERSION) && \
		mkdir -p .venv/mongodb/programs && ln -sf ../bin/mongod .venv/mongodb/programs/; \
	else command -v mongod >/dev/null || echo "Without MongoDB: put micromamba or your own mongod on the PATH." >&2; fi

.PHONY: ghz-tools
ghz-tools: ## Install ghz below .venv/ (needs Go).
	@if .venv/ghz/bin/ghz --version 2>&1 | grep -x "v$(GHZ_VERSION)" >/dev/null; then :; \
	elif command -v go >/dev/null && GOBIN="$(CURDIR)/.venv/ghz/bin" \
		go install -ldflags "-X main.version=v$(GHZ_VERSION)" github.com/bojand/ghz/cmd/ghz@v$(GHZ_VERSION); then :; \
	else echo "ghz $(GHZ_VERSION) was not built: put a current Go on the PATH. Any ghz on the PATH is used." >&2; fi
