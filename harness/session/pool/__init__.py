"""Executes runs side by side: in child processes on this machine, or on dask workers."""
