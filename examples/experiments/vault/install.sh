#!/bin/sh
# Installs both releases of Vault from conda-forge into .vault.
set -eu
cd "$(dirname "$0")"
conda=$(command -v micromamba || command -v mamba || command -v conda) || {
  echo "error: Vault comes from conda-forge, so install micromamba, mamba or conda first" >&2
  exit 2
}
for version in v1.1.3 2.0.1; do
  prefix=$PWD/.vault/${version#v}
  [ -x "$prefix/bin/vault" ] ||
    "$conda" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "vault==$version"
done
