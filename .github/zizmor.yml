rules:
  unpinned-uses:
    config:
      policies:
        # GitHub's own actions may be named by a tag, until Renovate's first pull request pins their commits.
        actions/*: ref-pin
        "*": hash-pin
