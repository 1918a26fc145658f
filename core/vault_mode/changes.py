"""Everything that Vault mode changes. The preview shows this list, and the reference page is generated from it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple


class Change(NamedTuple):
    """A behaviour that depends on Vault mode. off, on: one sentence each."""

    subject: str
    off: str
    on: str


CHANGES: Sequence[Change] = (
    Change(
        "KV mounts",
        "A mount that was enabled as `kv` without a version has the option `version=1`.",
        "It has no such option.",
    ),
)
