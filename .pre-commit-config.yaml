# pip install pre-commit; make installed; pre-commit install
# The tools are those of `make lint` and `make types`, in the versions of constraints.txt.
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: ruff check
        entry: .venv/checks/bin/ruff check --fix
        language: system
        types_or: [python, pyi]
      - id: ruff-format
        name: ruff format
        entry: .venv/checks/bin/ruff format
        language: system
        types_or: [python, pyi]
      - id: buf
        name: buf lint
        entry: .venv/checks/bin/buf lint
        language: system
        files: \.proto$
        pass_filenames: false
      - id: stubs
        name: generated stubs are up to date
        entry: make proto-check
        language: system
        files: \.proto$|_pb2
        pass_filenames: false
      - id: types
        name: mypy
        entry: make types
        language: system
        types: [python]
        exclude: ^(benchmarks|scripts|tests)/
        pass_filenames: false
        stages: [pre-push]
