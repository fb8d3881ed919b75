"""A team's tasks: their cards, their order, and the claims of agents."""
