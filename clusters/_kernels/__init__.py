"""The inner loop of simulated runs. It is compiled where there is a C compiler; a seed gives the same run without."""
