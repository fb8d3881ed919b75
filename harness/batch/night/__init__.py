"""Nights: campaigns that a file describes. They resume, tell new findings from known ones, and use many machines."""
