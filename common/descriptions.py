"""The limits of the texts that only describe an object. Nodes declare them, and a migration shortens texts to them."""

DESCRIPTION_BYTES_MAX = 16 * 1024
"""A namespace's mount table is one record, so descriptions need a limit."""

DISPLAY_NAME_BYTES_MAX = 4096
"""Every audit entry of a token has its display name."""
