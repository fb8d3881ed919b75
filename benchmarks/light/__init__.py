"""The project that night_cpu.py tests."""
