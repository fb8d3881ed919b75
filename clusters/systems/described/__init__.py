"""Systems that a TOML file describes, without Python: see docs/how-to-describe.md."""
