"""How a logged request used its role or key: the action and the names of its parameters, but no secret value."""

import json
import re
from typing import NamedTuple

from holdfast.client.migration.replay.comparison import Observation
from holdfast.client.migration.replay.entries import Batch
from holdfast.client.migration.replay.inventory import UNSET_VALUES

_ACTIONS = {
    "pki": re.compile(r"(?:issuer/[^/]+/)?(issue|sign)/"),
    "ssh": re.compile(r"(issue|sign)/"),
    "transit": re.compile(r"(datakey/[a-z]+|[a-z]+)/"),
}
"""The requests that the rehearsal repeats, by mount type."""


class Use(NamedTuple):
    """What the requests share that one repetition stands for."""

    action: str
    """The path within the mount, without the name of the role or key."""
    parameters: frozenset[str]
    """The names of those that have a value."""
    cert_type: str = ""
    """That of an SSH certificate, if the log reveals it."""
    batch: Batch | None = None
    options: tuple[tuple[str, str], ...] = ()
    """The parameter and the key of each of an SSH certificate's extensions and critical options."""

    @property
    def names(self) -> frozenset[str]:
        """The parameters of the request and of its batch's items."""
        return self.parameters | self.batch.parameters if self.batch else self.parameters

    def __str__(self) -> str:
        text = f"{self.action} with {', '.join(sorted(self.names)) or 'no parameters'}"
        return f"{text} and an invalid item" if self.batch and self.batch.has_invalid_item else text


def find_use(seen: Observation) -> Use | None:
    """Return the use of a request that Vault served, or None if such requests are not repeated."""
    call = seen.entry.call
    pattern = _ACTIONS.get(seen.decision.route.partition(":")[0])
    if pattern is None or not (match := pattern.match(call.path.removeprefix(seen.decision.mount))):
        return None
    data = json.loads(call.data or "{}")
    names = frozenset(name for name, value in data.items() if value and value not in UNSET_VALUES)
    if "batch_input" in names and seen.entry.batch is None:  # Vault logs no results of a batch that it rejects
        return None
    cert_type = data.get("cert_type")
    maps = [name for name in ("critical_options", "extensions") if isinstance(data.get(name), dict)]
    options = tuple((name, key) for name in maps for key in sorted(data[name]))
    return Use(match[1], names, cert_type if cert_type in ("user", "host") else "", seen.entry.batch, options)
