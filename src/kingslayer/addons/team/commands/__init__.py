"""Commands that agents run, under a supervisor."""

from kingslayer.compat import forwarding

forwarding.restore(__name__)
