# Copy this to .github/workflows/consistency.yml. It expects kingslayer in requirements.txt.
name: consistency
on: pull_request
permissions:
  contents: read
jobs:
  cluster:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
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
      - run: exec pytest --cluster=5
      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: store
          path: store
