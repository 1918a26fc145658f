"""Digests of rejected credentials. Retrying a wrong PIN would lock a token permanently."""

from collections.abc import Collection
from pathlib import Path

import msgspec
import structlog

from holdfast.common.files import replace_file
from holdfast.storage.decoding import MALFORMED

_log = structlog.stdlib.get_logger(__name__)


class RejectedCredentials:
    """The digest of each provider's rejected credential. `memory` is a file that persists them across restarts.

    A provider that moves between tokens has an entry for each, so that a login at one does not clear the other's.
    """

    def __init__(self, memory: Path | None = None) -> None:
        self._memory = memory
        self._spent = {} if memory is None else _remembered(memory)

    def of(self, name: str, token_label: str = "") -> str:
        """Return the digest of the credential that a provider rejected, or an empty string."""
        return self._spent.get(_entry_name(name, token_label)) or self._spent.get(name, "")

    def remember(self, name: str, digest: str, token_label: str = "") -> None:
        """Store the digest of the credential that the provider `name` rejected. An empty digest deletes the entry."""
        self._change({**self._spent, name: "", _entry_name(name, token_label): digest})

    def keep(self, names: Collection[str]) -> None:
        """Delete the rejected credentials' digests of all auto-unseal providers except the given ones."""
        self._change({name: digest for name, digest in self._spent.items() if name.partition("/")[0] in names})

    def _change(self, spent: dict[str, str]) -> None:
        spent = {name: digest for name, digest in spent.items() if digest}
        if spent == self._spent:
            return
        self._spent = spent
        if self._memory is not None:
            try:
                replace_file(self._memory, msgspec.json.encode(spent))
            except OSError as error:  # the digest stays in memory until the node stops
                _log.warning("refused_credentials_not_kept", problem=error.strerror)


def _entry_name(name: str, token_label: str) -> str:
    return f"{name}/{token_label}" if token_label else name


def _remembered(memory: Path) -> dict[str, str]:
    try:
        return msgspec.json.decode(memory.read_bytes(), type=dict[str, str])
    except (OSError, *MALFORMED):  # first start, or a damaged file: the credential is tried once more
        return {}
