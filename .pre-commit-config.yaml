# Checks before each commit. They use the tools that `make setup` installs, so nothing is downloaded.
# To switch them on: pre-commit install
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: lint
        entry: .venv/bin/ruff check
        language: system
        types: [python]
      - id: ruff-format
        name: format
        entry: .venv/bin/ruff format --check
        language: system
        types: [python]
      - id: mypy
        name: types
        entry: .venv/bin/mypy
        language: system
        types: [python]
        pass_filenames: false
      - id: layers
        name: imports between folders
        entry: .venv/bin/python -m pytest --quiet tests/repository/test_layers.py
        language: system
        types: [python]
        pass_filenames: false
