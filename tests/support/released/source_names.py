"""Finds the names of classes in a version's source, without importing it.

A source is the directory that contains the package `holdfast`.
"""

import functools
import os
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path

_CLASS = re.compile(r"^class (\w+)", re.MULTILINE)


def _read_modules(source: Path) -> Iterator[tuple[str, str]]:
    """Yield each module's name and text."""
    for directory, _, names in os.walk(source / "holdfast", followlinks=True):
        for file in (Path(directory, name) for name in names if name.endswith(".py")):
            module = ".".join(file.relative_to(source).with_suffix("").parts)
            yield module.removesuffix(".__init__"), file.read_text()


def _find_classes(source: Path) -> set[str]:
    modules = ((module.removeprefix("holdfast."), text) for module, text in _read_modules(source))
    return {f"{module}:{name}" for module, text in modules for name in _CLASS.findall(text)}


@functools.cache
def find_moved_classes(older: Path, newer: Path) -> Mapping[str, str]:
    """Return the former name of each class that has moved, both as `module:Class`.

    A class has moved if its name has left one module and appeared in another. If several have that name, the file's
    name must be unchanged too. Any other class is omitted.
    """
    before = _find_classes(older)
    after = _find_classes(newer)
    moved: dict[str, str] = {}
    for key in (_file_and_class, _class):
        removed = _index_unique(before - after - set(moved.values()), key)
        added = _index_unique(after - before - moved.keys(), key)
        moved |= {added[shared]: removed[shared] for shared in added.keys() & removed.keys()}
    return moved


def _file_and_class(name: str) -> str:
    return name.rpartition(".")[2]


def _class(name: str) -> str:
    return name.rpartition(":")[2]


def _index_unique(names: Iterable[str], key: Callable[[str], str]) -> dict[str, str]:
    """Return the names by their keys, without those that share a key."""
    groups = defaultdict(list)
    for name in names:
        groups[key(name)].append(name)
    return {shared: group[0] for shared, group in groups.items() if len(group) == 1}
