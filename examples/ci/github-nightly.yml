# Copy this to .github/workflows/consistency-nightly.yml. It expects kingslayer in requirements.txt.
name: consistency-nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  cluster:
    runs-on: ubuntu-24.04
    timeout-minutes: 100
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
      - name: Restore the store of an earlier attempt, so that a re-run resumes its session
        uses: actions/cache/restore@v5
        with:
          path: store
          key: store-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: store-${{ github.run_id }}-
      - run: exec pytest --cluster=5 --cluster-full --cluster-budget=1h
        timeout-minutes: 90
      - uses: actions/cache/save@v5
        if: cancelled() || failure()
        with:
          path: store
          key: store-${{ github.run_id }}-${{ github.run_attempt }}
      # The artifact has the page, and a shrunk case for each new bug.
      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: store
          path: store
