"""Creates patched copies of Holdfast's source. The installed package is never modified."""

import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import holdfast

_NOT_IMPORTED = ("chaos", "benchmarks")
"""Packages that nodes do not import."""


class DoesNotApply(Exception):
    """A patch no longer matches the source."""


@dataclass(frozen=True)
class Patch:
    """A text replacement in a file of the package, such as `core/core.py`. `old` must occur exactly once."""

    file: str
    old: str
    new: str

    def applied(self, text: str) -> str:
        """Return `text` with `old` replaced by `new`. Raises DoesNotApply."""
        occurrences = text.count(self.old)
        if occurrences != 1 or self.new == self.old:
            raise DoesNotApply(f"{self.file}: the text to be replaced occurs {occurrences} times, not once: {self.old}")
        return text.replace(self.old, self.new)


def copy(folder: Path, patches: Sequence[Patch], label: str) -> Path:
    """Create a patched copy under `folder`, with `label` appended to its version.

    Return the PYTHONPATH entry that selects the copy instead of the installed package. Raises DoesNotApply.
    """
    package = folder / "holdfast"
    installed = Path(holdfast.__file__).parent
    shutil.copytree(installed, package, ignore=_ignored_names)
    for patch in patches:
        file = package / patch.file
        file.write_text(patch.applied(file.read_text()))
    with (package / "__init__.py").open("a") as version:
        version.write(f'\n__version__ += "+{label}"\n')  # PEP 440: a local version
    return folder


def _ignored_names(at: str, names: list[str]) -> list[str]:
    """Skip unneeded packages, and temporary bytecode files that another process may rename during the copy."""
    if Path(at) == Path(holdfast.__file__).parent:
        return [*_NOT_IMPORTED]
    return [name for name in names if ".pyc." in name]
