# The fast checks before each commit: `pre-commit install`. They are those of tools/check, in the project's own .venv.
repos:
  - repo: local
    hooks:
      - id: lint
        name: lint
        entry: tools/check lint
        language: system
        types: [python]
        pass_filenames: false
      - id: format
        name: format
        entry: tools/check format
        language: system
        types: [python]
        pass_filenames: false
      - id: types
        name: types
        entry: tools/check types
        language: system
        files: ^((l2sync|stubs)/.*\.pyi?|pyproject\.toml)$
        pass_filenames: false
      - id: contracts
        name: import contracts
        entry: tools/check contracts
        language: system
        files: ^(l2sync/.*\.py|pyproject\.toml)$
        pass_filenames: false
      - id: tests
        name: fast tests
        entry: tools/check tests
        language: system
        stages: [pre-push]
        always_run: true
        pass_filenames: false
