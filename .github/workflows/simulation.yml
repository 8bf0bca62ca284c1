# .ci/run repeats the same seeds, so that a commit always gets the same verdict. New seeds find the bugs that those miss.
name: Simulation

on:
  schedule:
    - cron: "43 2 * * *"
  workflow_dispatch:

permissions: {}

concurrency:
  group: simulation-${{ github.ref }}

jobs:
  simulate:
    name: New seeds
    runs-on: ubuntu-24.04
    timeout-minutes: 90 # the last seeds start after 60 minutes, and some take several more
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make sim MINUTES=60
