"""Gives each parameter and path segment each empty and blank value, and checks that the request grants no more.

A scenario (`scenarios.py`) has well-formed writes that restrict something, and probes that try what is restricted.
`cases.py` derives its variations from the OpenAPI document, `player.py` sends them, `effects.py` reads what they
granted, and `judge.py` compares that with the well-formed requests and with Vault.
"""
