"""Tests programs that speak Maelstrom's protocol: nodes are processes, and the harness is their network.

Workers, history, judge, store and report are those of every run. Start reading at run.py.
"""
