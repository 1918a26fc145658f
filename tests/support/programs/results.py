"""The catalog of tested programs, and the results that `make test-programs` recorded."""

import re
from typing import Self

import msgspec
import yaml
from support.checkout import ROOT

TESTS = ROOT / "tests"
RESULTS = TESTS / "programs/results.json"


class Program(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    name: str
    covers: str
    """What the tests do, in a user's words."""
    tests: tuple[str, ...]
    """Files or pytest node IDs, relative to tests/."""
    version: str
    """A shell command, run in tests/, whose first version number is the installed program's."""
    sets_vault_mode: bool = False
    """Whether the tests turn on Vault mode without a marker."""

    def has(self, node_id: str) -> bool:
        """Return whether a test is one of the program's."""
        return any(re.match(rf"tests/{re.escape(own)}(?!\w)", node_id) for own in self.tests)


class Result(msgspec.Struct, frozen=True, kw_only=True):
    version: str
    tests: tuple[str, ...]
    passed: dict[str, bool]
    """Whether all tests passed, with Vault mode "on" and "off". A mode without tests is absent."""

    def added_to(self, earlier: Self | None) -> Self:
        """Keep the other mode's outcome, unless it is of another version or of other tests."""
        if earlier is None or (earlier.version, earlier.tests) != (self.version, self.tests):
            return self
        return msgspec.structs.replace(self, passed=earlier.passed | self.passed)


def load_catalog() -> dict[str, list[Program]]:
    """Return the programs by section."""
    return msgspec.convert(yaml.safe_load((TESTS / "programs/catalog.yaml").read_text()), dict[str, list[Program]])


def load_programs() -> list[Program]:
    return [program for section in load_catalog().values() for program in section]


def load_results() -> dict[str, Result]:
    """Return the results by program name."""
    return msgspec.json.decode(RESULTS.read_bytes(), type=dict[str, Result])


def save_results(results: dict[str, Result]) -> None:
    RESULTS.write_bytes(msgspec.json.format(msgspec.json.encode(results, order="deterministic")) + b"\n")
