# The suites that need other programs, each with the target that installs them. tests/README.md describes them.
# MongoDB and ghz are installed by benchmarks/targets.mk.

OPENAPI_PYTHON_CLIENT_VERSION ?= 0.29.1
OPENAPI_GENERATOR_VERSION ?= 7.27.0
TYPESCRIPT_VERSION ?= 7.1.2
AXE_VERSION ?= 4.14.2
OPENAPI_SECONDS ?= 600
INTEGRATIONS ?= $(sort $(wildcard tests/external/integrations/test_*.py))
KUBERNETES ?= $(sort $(wildcard tests/external/kubernetes/test_*.py))

.PHONY: backup-test
backup-test: installed ## Backups with a real S3 server (MinIO; needs micromamba), and kill -9 of each party at each step.
	@test -x .venv/minio/bin/minio || command -v minio >/dev/null || \
		micromamba create -y -q -p "$(CURDIR)/.venv/minio" --override-channels -c conda-forge minio-server
	PATH="$$PATH:$(CURDIR)/.venv/minio/bin" $(PYTEST) --timeout=900 tests/external/backup/test_s3.py tests/external/backup/test_kills.py

.PHONY: console-test
console-test: .venv/browser/ready console-tools ## Use the console of three nodes in Chromium, and check it with axe-core.
	$(call reinstall,browser)
	npm install --silent --no-save --ignore-scripts --prefix .venv/axe axe-core@$(AXE_VERSION)
	$(call pytest_in,browser) tests/external/console/test_console.py

.PHONY: console-pictures
console-pictures: .venv/browser/ready console-tools ## Pictures of all pages of the console in build/console, and that of the README.
	$(call reinstall,browser)
	cd tests && "$(CURDIR)"/.venv/browser/bin/python -m external.console.pictures ../build/console
	cp build/console/readme.png docs/operate/console.png

.PHONY: console-tools
console-tools: ## Install what make console-test needs (Debian): chromium. Check Node.js.
	$(call require,node)
	$(call install_missing,chromium:chromium)

.PHONY: grpc-test
grpc-test: installed grpc-tools ## The gRPC server under h2spec, gRPC's interop cases, grpclib, nginx, HAProxy and floods, and the quick start.
	$(PYTEST) --timeout=900 tests/external/grpc/test_protocol.py tests/external/grpc/test_floods.py \
		tests/external/grpc/test_grpclib.py tests/external/grpc/test_proxies.py tests/external/grpc/test_quick_start.py

.PHONY: grpc-tools
grpc-tools: ## Install what make grpc-test needs (Debian): HAProxy, nginx. Check Go.
	$(call require,go)
	$(call install_missing,haproxy:haproxy nginx:nginx-light)

.PHONY: image-test
image-test: installed image-tools ## Build the image without Docker, run it and check it (Debian, as root, with micromamba).
	BASE_IMAGE="$(BASE_IMAGE)" $(PYTEST) --timeout=1500 tests/external/image/test_image.py

.PHONY: image-tools
image-tools: ## Install what make image-test needs (Debian): buildah, mmdebstrap, socat.
	$(call install_missing,buildah:buildah mmdebstrap:mmdebstrap ip:iproute2 socat:socat curl:curl)

.PHONY: integrations-test
integrations-test: .venv/integrations/ready integrations-tools ## The integrations under their frameworks' own tests (INTEGRATIONS=tests/external/integrations/test_django.py).
	$(call reinstall,integrations)
	$(call pytest_in,integrations) --timeout=900 $(INTEGRATIONS)

.PHONY: integrations-tools
integrations-tools: ## Install what make integrations-test needs (Debian): redis-server, as the broker of Celery.
	$(call install_missing,redis-server:redis-server)

# Pairs COMMAND:PACKAGE of conda-forge. The control plane runs with a feature gate that later versions may lack.
KUBERNETES_TOOLS := kube-apiserver:kubernetes-server=1.34 kube-controller-manager:kubernetes-server=1.34 \
	kube-scheduler:kubernetes-server=1.34 kubectl:kubernetes-client=1.34 etcd:etcd coredns:coredns \
	helm:kubernetes-helm minio:minio-server docker-compose:docker-compose
WITH_KUBERNETES_TOOLS := PATH="$$PATH:$(CURDIR)/.venv/kubernetes/bin:$(CURDIR)/.venv/ghz/bin:/usr/sbin"

.PHONY: kubernetes-test
kubernetes-test: installed kubernetes-tools ghz-tools ## Manifests, chart and runbooks on a real control plane; needs root (KUBERNETES=tests/external/kubernetes/test_chart.py).
	$(WITH_KUBERNETES_TOOLS) tests/external/kubernetes/isolate.sh env $(PYTEST) --verbose --timeout=900 $(KUBERNETES)

.PHONY: chart-test
chart-test: installed kubernetes-tools ## Render the Helm chart and compose.yaml, and check them without a control plane.
	$(WITH_KUBERNETES_TOOLS) env $(PYTEST) tests/external/chart/test_rendering.py

.PHONY: kubernetes-tools
kubernetes-tools: ## Install below .venv/ what the PATH lacks of Kubernetes, CoreDNS, Helm, MinIO and Compose (needs micromamba).
	@missing=$$(for pair in $(KUBERNETES_TOOLS); do \
		$(WITH_KUBERNETES_TOOLS) command -v "$${pair%:*}" >/dev/null || echo "$${pair#*:}"; done | sort -u); \
	if [ -n "$$missing" ]; then \
		command -v micromamba >/dev/null || { echo "Put micromamba on the PATH, or the programs of:" $$missing >&2; exit 1; }; \
		if [ -d .venv/kubernetes/conda-meta ]; then verb=install; else verb=create; fi; \
		micromamba $$verb -y -q -p "$(CURDIR)/.venv/kubernetes" --override-channels -c conda-forge $$missing; fi

.PHONY: languages-test
languages-test: installed languages-tools ## Run the Go, Node.js and Java examples, and their channels while nodes fail, also behind nginx.
	$(PYTEST) --timeout=900 tests/external/languages/test_*.py

.PHONY: languages-tools
languages-tools: ## Install what make languages-test needs (Debian): nginx, protoc. Check Go, Node.js, Java and Maven.
	$(call require,go node javac mvn)
	$(call install_missing,nginx:nginx-light protoc:protobuf-compiler)

.PHONY: mongodb-test
mongodb-test: .venv/mongodb-client/ready mongodb-tools ## 10,000 generated filters, orders, sums and list changes, compared with MongoDB.
	$(call reinstall,mongodb-client)
	$(WITH_BENCH_TOOLS) $(call pytest_in,mongodb-client) --timeout=900 \
		tests/external/mongodb/test_mongodb.py

.PHONY: monitoring-test
monitoring-test: installed monitoring-tools ## Test the alerts and the dashboard with real nodes and Prometheus (Debian), for about seven minutes.
	promtool test rules manifests/monitoring/alerts-test*.yaml
	$(PYTEST) --timeout=900 tests/external/monitoring/test_early_warnings.py tests/external/monitoring/test_monitoring.py

.PHONY: monitoring-tools
monitoring-tools: ## Install what make monitoring-test needs (Debian): prometheus, with promtool.
	$(call install_missing,prometheus:prometheus)

# openapi-python-client needs older versions of httpx and typer than constraints.txt has, so it gets its own environment.
.PHONY: openapi-check
openapi-check: installed ## Use clients generated from api/openapi.json, and run schemathesis for ten minutes (needs Node.js, Java, Maven).
	$(call require,node javac mvn)
	test -x .venv/generators/bin/pip || $(INTERPRETER) -m venv .venv/generators
	.venv/generators/bin/pip install -q openapi-python-client==$(OPENAPI_PYTHON_CLIENT_VERSION)
	mvn -q -B dependency:copy -Dartifact=org.openapitools:openapi-generator-cli:$(OPENAPI_GENERATOR_VERSION) \
		-DoutputDirectory=.venv/generators -Dmdep.stripVersion -Dmdep.overWriteReleases
	npm install --silent --no-save --ignore-scripts --prefix .venv/generators typescript@$(TYPESCRIPT_VERSION)
	$(PYTEST) tests/external/openapi/test_generated_clients.py
	$(PYTEST) $(ALL_TIERS) --capture=no --timeout=1200 --schemathesis-seconds=$(OPENAPI_SECONDS) tests/cluster/protocols/test_openapi.py
