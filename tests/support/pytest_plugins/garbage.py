"""A pytest plugin that keeps garbage collections short, by exempting the objects that last as long as the process."""

import gc
from collections.abc import Iterator

import pytest

_YOUNG_OBJECTS = 50_000
"""With the default, collections take a sixth of the unit tests' CPU time."""


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[object]:
    """Exempt the imported modules and the collected tests."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(_YOUNG_OBJECTS)
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> Iterator[object]:
    """Exempt what outlives a test file, such as late imports, caches and reports."""
    try:
        return (yield)
    finally:
        if nextitem is not None and nextitem.path != item.path:
            gc.collect()
            gc.freeze()
