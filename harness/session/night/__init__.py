"""Nightly campaigns ("nights"): resumable batches of runs, defined in TOML, that separate new from known bugs."""
