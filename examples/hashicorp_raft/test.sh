#!/bin/sh
# Builds the server, and runs the suite on three nodes. Arguments go to pytest.
set -eu
cd "$(dirname "$0")"
./build.sh
if ! command -v kingslayer >/dev/null; then
  make -C ../.. setup
  PATH="$PWD/../../.venv/bin:$PATH"
fi
exec pytest --cluster=3 "$@"
