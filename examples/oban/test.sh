#!/bin/sh
# Installs PyPI's Oban, and runs the suite on three nodes. Arguments go to pytest.
# Oban needs Python 3.12 or later. If python3 is older, set PYTHON to a newer one.
set -eu
cd "$(dirname "$0")"
python=${PYTHON:-python3}
if [ ! -x .venv/bin/pip ]; then
  "$python" -c 'import sys; sys.exit(sys.version_info < (3, 12))' || {
    echo "error: Oban needs Python 3.12 or later, so set PYTHON to such an interpreter" >&2
    exit 2
  }
  "$python" -m venv .venv
fi
.venv/bin/pip install --quiet --disable-pip-version-check --requirement requirements.txt
if ! command -v kingslayer >/dev/null; then
  make -C ../.. setup
  PATH="$PWD/../../.venv/bin:$PATH"
fi
exec pytest --cluster=3 "$@"
