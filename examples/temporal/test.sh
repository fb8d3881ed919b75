#!/bin/sh
# Installs conda-forge's Temporal and PyPI's client library, and runs the suite on one server. Arguments go to pytest.
set -eu
cd "$(dirname "$0")"
if [ ! -x .temporal/bin/temporal ]; then
  conda=$(command -v micromamba || command -v mamba || command -v conda) || {
    echo "error: Temporal comes from conda-forge, so install micromamba, mamba or conda first" >&2
    exit 2
  }
  "$conda" create --yes --quiet --prefix "$PWD/.temporal" --override-channels --channel conda-forge temporalio-cli=1.7.0
fi
[ -x .venv/bin/pip ] || python3 -m venv .venv
.venv/bin/pip install --quiet --disable-pip-version-check --requirement requirements.txt
if ! command -v kingslayer >/dev/null; then
  make -C ../.. setup
  PATH="$PWD/../../.venv/bin:$PATH"
fi
exec pytest --cluster=1 "$@"
