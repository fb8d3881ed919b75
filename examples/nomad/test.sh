#!/bin/sh
# Installs conda-forge's Nomad, and runs the suite on three servers. Arguments go to pytest.
set -eu
cd "$(dirname "$0")"
if [ ! -x .nomad/bin/nomad ]; then
  conda=$(command -v micromamba || command -v mamba || command -v conda) || {
    echo "error: Nomad comes from conda-forge, so install micromamba, mamba or conda first" >&2
    exit 2
  }
  "$conda" create --yes --quiet --prefix "$PWD/.nomad" --override-channels --channel conda-forge nomad=1.11.3
fi
if ! command -v kingslayer >/dev/null; then
  make -C ../.. setup
  PATH="$PWD/../../.venv/bin:$PATH"
fi
exec pytest --cluster=3 "$@"
