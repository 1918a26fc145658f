"""What a check is. `preconditions.py` and `changes/` declare the checks."""

from collections.abc import Callable, Iterator
from dataclasses import KW_ONLY, dataclass
from enum import Enum, auto
from typing import NamedTuple

from holdfast.client.upgrade.survey import Survey


class Outage(NamedTuple):
    """A finding because of which a node or a mount would stop serving. It fails the command."""

    text: str


type Findings = Iterator[str | Outage]
"""The affected objects and settings, each as `PATH` or `PATH: DETAIL`. None contains a secret."""


class Required(Enum):
    """When the command fails if a check is incomplete, because an outage cannot be ruled out."""

    NEVER = auto()
    WITH_CONFIG = auto()
    ALWAYS = auto()


@dataclass(frozen=True)
class Check:
    """A precondition of every upgrade, or one way in which this release differs from the previous one."""

    area: str
    """Its name in the report."""
    find: Callable[[Survey], Findings]
    advice: str
    """What happens to the findings, and what to do about it."""
    _: KW_ONLY
    required: Required = Required.NEVER
