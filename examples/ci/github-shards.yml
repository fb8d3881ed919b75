# Copy this to .github/workflows/consistency.yml. It expects kingslayer in requirements.txt.
name: consistency
on: pull_request
permissions:
  contents: read
jobs:
  cluster:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        include:
          - { SHARD: a, TESTS: register }
          - { SHARD: b, TESTS: not register }
    env:
      SHARD: ${{ matrix.SHARD }}
      TESTS: ${{ matrix.TESTS }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.12"
      - run: pip install --requirement requirements.txt
      - uses: actions/cache@v5
        with:
          path: ~/.cache/kingslayer/*-x86_64/files
          key: kingslayer-${{ hashFiles('requirements.txt', 'kingslayer.toml') }}
      - name: Allow user namespaces, which Ubuntu's AppArmor restricts
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      # Build your server here.
      - run: exec pytest --cluster=5 -k "$TESTS" --cluster-store="shards/$SHARD"
      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: ${{ matrix.SHARD }}
          path: shards/${{ matrix.SHARD }}
  page:
    needs: cluster
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.12"
      - run: pip install --requirement requirements.txt
      - uses: actions/download-artifact@v7
        with:
          path: shards
      - run: kingslayer report shards/a shards/b --output shards
      - run: cat shards/summary.md >> "$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: all-shards
          path: shards
