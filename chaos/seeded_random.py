"""Derives every random choice of a run from its seed.

Each consumer has its own stream, identified by labels, so that thread scheduling does not affect the choices.
"""

import hashlib
from random import Random  # noqa: TID251  the one place where a seed becomes a source of randomness

__all__ = ["Random", "seeded"]


def seeded(seed: int, *labels: str) -> Random:
    """Return the deterministic random stream for this seed and these labels."""
    digest = hashlib.sha256("\0".join([str(seed), *labels]).encode()).digest()
    return Random(int.from_bytes(digest[:8], "big"))  # noqa: S311  not for keys
