"""The team's own event loop, and the interface for programs without asyncio."""
