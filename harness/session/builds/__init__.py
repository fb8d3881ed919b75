"""Says which code a session tests, so that it resumes only on the same build, and workers get that build."""
