# Copy this to .github/workflows/night.yml. It expects night.toml and known.toml at the top of the repository, and
# kingslayer with the extras of your systems in requirements.txt.
# Servers come from their upstream releases. Redis and Java come from Debian's image, through the runner's Docker.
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
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.12"
      - run: pip install --requirement requirements.txt
      - name: Say what the runner can do
        run: sudo "$(command -v kingslayer)" doctor
      - name: Do the runs, as root for the faults of disks
        run: sudo "$(command -v kingslayer)" campaign night.toml
      - name: Write each run's verdict into the job's summary
        if: always()
        run: if test -e store/latest-night/summary.md; then cat store/latest-night/summary.md >> "$GITHUB_STEP_SUMMARY"; fi
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: store
          path: store
