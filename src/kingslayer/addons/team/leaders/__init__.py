"""A team's elections, and the agents that lead."""
