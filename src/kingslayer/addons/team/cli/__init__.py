"""The commands `kingslayer team …`, and the MCP server."""

from kingslayer.compat import forwarding

forwarding.restore(__name__)
