# The generated files, which are committed.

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

.PHONY: constraints
constraints: .venv/checks/ready ## Renew constraints.txt with the newest versions of all dependencies.
	mkdir -p build && echo pyarrow >build/overrides.txt
	$(CHECKS)/uv pip compile --quiet --upgrade --universal --python-version 3.14 --no-header --no-annotate \
		--overrides build/overrides.txt \
		--all-extras --group pyproject.toml:test --group pyproject.toml:lint --group pyproject.toml:bench \
		--group pyproject.toml:mutants --group pyproject.toml:fuzz --group pyproject.toml:openapi \
		--group pyproject.toml:docs --group pyproject.toml:browser --group pyproject.toml:integrations \
		--group pyproject.toml:plots --group pyproject.toml:release --group pyproject.toml:audit \
		--group pyproject.toml:workflows --output-file build/constraints.txt setup.cfg
	{ head -n 1 constraints.txt; cat build/constraints.txt; } >build/constraints.new
	mv build/constraints.new constraints.txt
