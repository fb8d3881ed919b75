"""Systems that a TOML file describes, without Python: see docs/guides/describe.md."""
