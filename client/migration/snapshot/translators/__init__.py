"""Translators: each converts the records of one mount type or subsystem into steps. `registry.py` lists them."""
