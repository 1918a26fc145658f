"""Access analysis: who can use a path, what a token could reach, and what a draft policy would change.

See `engine.py`.
"""
