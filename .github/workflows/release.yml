# Builds what a release consists of. A tag vVERSION also publishes it, once PyPI trusts this workflow as a publisher.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  source:
    name: the sdist and the pure wheel
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: pip install build twine
      - run: KINGSLAYER_PURE=1 python -m build
      - run: twine check --strict dist/*
      - name: Check that the tag names this version
        if: github.ref_type == 'tag'
        run: ls "dist/kingslayer-${GITHUB_REF_NAME#v}.tar.gz"
      - name: Try the wheel outside the clone
        working-directory: ${{ runner.temp }}
        run: |
          pip install "$GITHUB_WORKSPACE"/dist/*-py3-none-any.whl
          kingslayer run etcd --nodes 5 --nemesis none --time-limit 5
      - uses: actions/upload-artifact@v6
        with:
          name: source
          path: dist

  manylinux:
    name: compiled wheels on ${{ matrix.runner }}
    needs: source
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: source
      - name: Build from the sdist, for each Python that pyproject.toml names
        run: pipx run --spec 'cibuildwheel>=4.4,<5' cibuildwheel --output-dir dist kingslayer-*.tar.gz
      - uses: actions/upload-artifact@v6
        with:
          name: wheels-${{ matrix.runner }}
          path: dist

  publish:
    if: github.event_name == 'push'
    needs: [source, manylinux]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: pypi
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          path: dist
          merge-multiple: true
      - uses: pypa/gh-action-pypi-publish@release/v1
