#!/bin/sh
# Installs conda-forge's Vault, and runs the suite on three servers. Arguments go to pytest.
set -eu
cd "$(dirname "$0")"
if [ ! -x .vault/bin/vault ]; then
  conda=$(command -v micromamba || command -v mamba || command -v conda) || {
    echo "error: Vault comes from conda-forge, so install micromamba, mamba or conda first" >&2
    exit 2
  }
  "$conda" create --yes --quiet --prefix "$PWD/.vault" --override-channels --channel conda-forge vault=2.0.1
fi
if ! command -v kingslayer >/dev/null; then
  make -C ../.. setup
  PATH="$PWD/../../.venv/bin:$PATH"
fi
exec pytest --cluster=3 "$@"
