"""The parts of dask_executor.py: the build that is sent, the choice of workers, and the code that runs on them."""
