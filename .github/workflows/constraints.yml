# Proposes a new constraints.txt. Its pins must be resolved together, within the bounds of setup.cfg, so Renovate can't
# raise them one by one.
name: Update constraints

on:
  schedule:
    - cron: "17 4 * * 1"
  workflow_dispatch:

permissions: {}

concurrency:
  group: constraints

jobs:
  update:
    name: Open a pull request
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write # to push the branch
      pull-requests: write # to propose it
      actions: write # to start CI and the audit, which a push with the workflow's own token does not
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make constraints
      - name: Propose the changes
        env:
          GH_TOKEN: ${{ github.token }}
          BRANCH: update-constraints
          TITLE: "build: update constraints.txt"
        run: |
          if git diff --quiet constraints.txt; then exit 0; fi
          git -c user.name="$GITHUB_WORKFLOW" -c user.email= commit --message "$TITLE" constraints.txt
          gh auth setup-git
          git push --force origin "HEAD:refs/heads/$BRANCH"
          open=$(gh pr list --head "$BRANCH" --json number --jq length)
          if [ "$open" = 0 ]; then
            gh pr create --head "$BRANCH" --title "$TITLE" --body "Written by make constraints."
          fi
          gh workflow run ci.yml --ref "$BRANCH"
          gh workflow run audit.yml --ref "$BRANCH"
