# Copy this to .github/workflows/night.yml. It expects night.toml and known.toml at the top of the repository, and
# kingslayer with the extras of your systems in requirements.txt.
name: night
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  night:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.12"
      - run: pip install --requirement requirements.txt
      - run: sudo apt-get update && sudo apt-get install --yes debian-archive-keyring
      - name: Do the runs, as root for the faults of disks
        run: sudo "$(command -v kingslayer)" campaign night.toml
      - if: always()
        run: sed 's/^/- /' store/latest-night/summary.txt >> "$GITHUB_STEP_SUMMARY"
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: store
          path: store
