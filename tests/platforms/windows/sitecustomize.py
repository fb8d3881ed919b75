"""Python imports this file at its start."""

import os
import runpy

runpy.run_path(os.path.join(os.path.dirname(__file__), "..", "lacks.py"))["as_windows"]()
