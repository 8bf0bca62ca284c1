# Checks and builds a release. RELEASING.md has the procedure.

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
