"""Reads the list of what the test does not send, and of the wider effects that it accepts."""

import functools
from fnmatch import fnmatchcase

import msgspec
import yaml
from support.checkout import ROOT
from support.empty_values.cases import Case
from support.vault.openapi import Operation

FILE = ROOT / "tests/integration/differential/empty_values.yaml"


class Entry(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Some parameters, and the reason for listing them."""

    reason: str
    parameters: tuple[str, ...]
    """Globs of "ROUTE PARAMETER", or of the route alone for all its parameters. A capture is in braces."""
    values: tuple[str, ...] = ()
    """The values in JSON, if not all."""

    def find(self, route: Operation, parameter: str) -> list[str]:
        """Return the matching globs."""
        texts = (route.path, f"{route.path} {parameter}")
        return [glob for glob in self.parameters if fnmatchcase(texts[" " in glob], glob)]

    def accepts(self, case: Case) -> list[str]:
        """Return the globs that match a case."""
        return self.find(case.route, case.subject) if not self.values or case.spelling in self.values else []


class Exceptions(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """See the comments in FILE."""

    unreached: tuple[Entry, ...]
    unsampled: tuple[Entry, ...]
    accepted: tuple[Entry, ...]
    accepted_in_read_back: tuple[Entry, ...]
    accepted_segments: tuple[Entry, ...]
    unreached_calls: tuple[Entry, ...]
    accepted_in_calls: tuple[Entry, ...]


@functools.cache
def load_exceptions() -> Exceptions:
    return msgspec.convert(yaml.safe_load(FILE.read_text()), Exceptions)
