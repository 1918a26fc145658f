"""One way in which Holdfast treats a stored object more strictly than Vault."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from holdfast.common.migration.inventory import Inventory


@dataclass(frozen=True)
class Difference:
    """Finds the affected objects, and explains them to each direction of a migration."""

    area: str
    """Its name in a report."""
    find: Callable[[Inventory], Iterator[str]]
    """Yields each object as `PATH` or `PATH: DETAIL`, without a secret. A read may lack any field."""
    advice: str
    """What Holdfast does with the findings, and what to do about it."""
    in_vault: str
    """What Vault does with them."""
