"""Judges the judge: changes one answer that a promise has counted as evidence, and reads that promise's row again."""
