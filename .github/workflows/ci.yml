# All steps of CI are in .ci/run, which covers the oldest and the newest supported Python.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch: # constraints.yml starts it this way

permissions: {}

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.ref != 'refs/heads/main' }}

jobs:
  test:
    name: Tests
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # tests run the earlier releases from the history
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: |
            3.14
            3.15
      - name: Run .ci/run as root, because tests mount disks and create namespaces
        run: |
          sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
          sudo env "PATH=$PATH" .ci/run
