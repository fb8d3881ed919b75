"""Judges the promises that users add: by a function over the history, a step function, or a model."""
