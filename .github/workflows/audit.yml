# Advisories appear without a commit, so the scan has a schedule.
name: Audit

on:
  schedule:
    - cron: "17 5 * * *"
  pull_request:
    paths: [constraints.txt]
  workflow_dispatch:

permissions: {}

concurrency:
  group: audit-${{ github.ref }}

jobs:
  audit:
    name: Known vulnerabilities
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: read
    strategy:
      fail-fast: false
      matrix:
        python: ["3.14", "3.15"] # only the first has RocksDB
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: make audit
