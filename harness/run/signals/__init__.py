"""What ends a run early: signals, the watchdog, and the time limits of a System's methods."""
