"""The service that holds a team's data: finding it, running it, and backing it up."""

from kingslayer.compat import forwarding

forwarding.restore(__name__)
