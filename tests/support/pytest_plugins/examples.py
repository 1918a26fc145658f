"""Scales the number of Hypothesis examples: few in `make test`, many in `make test-all`."""

from hypothesis import settings
from hypothesis.internal.conjecture import providers

USUALLY = 20
"""The percentage of examples that `make test` runs."""

LEAST = 5


_constants_found = providers._get_local_constants


def depend_on_the_test_alone() -> None:
    """Stop Hypothesis from drawing constants from imported modules, except in randomized profiles.

    Otherwise the examples would change with every source file, and with the selection of tests. Finding the constants
    also parses most of the product.
    """
    none = providers._EMPTY_CONSTANTS
    providers._get_imported_constants = lambda _modules: none  # only a deterministic test calls it
    providers._get_local_constants = lambda: none if settings().derandomize else _constants_found()


def examples(count: int) -> int:
    """Scale an example count by the profile. A profile of 100 examples leaves it unchanged."""
    return max(LEAST, count * min(100, settings().max_examples) // 100)
