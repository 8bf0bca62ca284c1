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
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false # the tests run as root, which has another cache
      - uses: actions/setup-node@v6
        with:
          node-version: "26"
          package-manager-cache: false
      - name: Install GCC 16, because the runner's own does not compile C23
        run: |
          "$CONDA/bin/conda" create -y -q -p "$RUNNER_TEMP/gcc" --override-channels -c conda-forge gcc=16
          echo "$RUNNER_TEMP/gcc/bin" >>"$GITHUB_PATH"
      - name: Run .ci/run as root, because tests mount disks and create namespaces
        run: |
          sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
          sudo env "PATH=$PATH" .ci/run
