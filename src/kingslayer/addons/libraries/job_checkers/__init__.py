"""The promises of a whole job queue: at least once, at most once, and never at the same time."""
