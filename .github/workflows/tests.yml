# The gate for each change, and the soak each night. CONTRIBUTING.md describes both.
name: tests

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  KINGSLAYER_MIRROR: "" # servers come from their upstream releases

jobs:
  tests:
    name: make ${{ matrix.targets }}, Python ${{ matrix.python }}
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ matrix.targets == 'soak' && 240 || 45 }}
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11"]
        targets: >-
          ${{ fromJSON((github.event_name == 'push' || github.event_name == 'pull_request')
          && '["test docs", "rest-local", "rest-real"]' || '["soak"]') }}
        include:
          - python: "3.14"
            targets: test
    steps:
      - name: Allow user namespaces, which Ubuntu's AppArmor restricts
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # some tests check out earlier releases
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - uses: actions/cache@v5
        with:
          path: ~/.cache/kingslayer/*-x86_64/files
          # Each job fetches other servers, and only the first job that saves a key can fill it.
          key: servers-${{ matrix.targets }}-${{ hashFiles('tests/fetch.py', 'tests/versions.py', 'clusters/packages/SHA256SUMS', 'clusters/systems/*/install.py') }}
      # Disk faults need root, and kingslayer refuses a cache that belongs to another user.
      - name: Hand the cache to root
        run: mkdir -p ~/.cache/kingslayer && sudo chown --recursive root ~/.cache/kingslayer
      - name: Test
        run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run ${{ matrix.targets }}
      - name: Take back the cache and the runs of failed tests
        if: always()
        run: sudo chown --recursive "$USER" ~/.cache/kingslayer .
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: failed-runs-${{ strategy.job-index }}
          path: build/failed
          if-no-files-found: ignore

  lowest:
    name: the lowest declared versions
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - name: Allow user namespaces, which Ubuntu's AppArmor restricts
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: pip install uv && .ci/lowest
