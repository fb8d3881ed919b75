"""Teams of agents. Users import kingslayer.team, which has the public names."""
