#!/bin/sh
# Installs what the server needs, and runs the suite on three replicas. Arguments go to pytest.
set -eu
cd "$(dirname "$0")"
if ! command -v initdb >/dev/null && ! ls /usr/lib/postgresql/*/bin/initdb >/dev/null 2>&1; then
  [ "$(id -u)" = 0 ] && sudo= || sudo=sudo
  $sudo apt-get update && $sudo apt-get install postgresql
fi
[ -x .venv/bin/pip ] || python3 -m venv .venv
.venv/bin/pip install --quiet --disable-pip-version-check --requirement requirements.txt
if ! command -v kingslayer >/dev/null; then
  make -C ../.. setup
  PATH="$PWD/../../.venv/bin:$PATH"
fi
exec pytest --cluster=3 "$@"
