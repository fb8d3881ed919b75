"""Turns a request into a plan, in two steps.

    Request ─► drafting.py ─► Draft ─► the boot and the measurements ─► planner.py ─► Plan

Only this folder and configure.py ask whether the user chose a value, which scenario a run has, or whether it is a
replay. The code that executes a run reads the answers from named fields.
"""
