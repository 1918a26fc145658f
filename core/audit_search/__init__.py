"""Searches the log files of a file audit device on every node. See `core/audit/DESIGN.md`.

Every search starts a process that imports this package, so this module imports nothing.
"""
