"""This node's credentials for the auto-unseal providers, and automatic enrolment of configured providers.

A provider can be added while the cluster runs, and that must not require a restart. The `seal.providers` section is
therefore reloaded when node.yaml changes. Other settings are read only at startup.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import structlog

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.seal.initialize import Initialization
from holdfast.cluster.seal.providers.credentials import Credentials
from holdfast.cluster.seal.providers.wraps import ProviderWraps, Spec
from holdfast.server.config import ConfigError, SealSettings
from holdfast.server.config_file import load
from holdfast.storage.batch import Put

REST_S = 10.0
_TIMEOUT_S = 30.0


class ProviderEnrolment:
    """A LeaderLoop job that wraps the root key with each provider in `seal.provider_keys`."""

    def __init__(self, settings: SealSettings, consensus: Consensus, wraps: ProviderWraps) -> None:
        types = {name: str(entry.__struct_config__.tag) for name, entry in settings.providers.items()}
        self._specs = [
            Spec(name=name, type=types[name], priority=priority, parameters=parameters)
            for priority, (name, parameters) in enumerate(settings.provider_keys.items(), 1)
        ]
        self._consensus = consensus
        self._wraps = wraps

    async def wrap_new_key(self, new: Initialization[Any]) -> Put:
        """Return the providers' record of a new cluster. Raises InvalidArgument and FailedPrecondition."""
        return await self._wraps.wrap_first_key(self._specs, new.config.cluster_id, new.root_key)

    async def step(self) -> float:
        """Add the providers that the cluster lacks.

        Raises Sealed, or FailedPrecondition if a provider cannot decrypt what it encrypted.
        """
        if self._consensus.leads():
            stored = await self._wraps.stored()
            for spec in self._specs:
                if stored.find(spec.name) is None:
                    await self._wraps.add(spec, timeout_s=_TIMEOUT_S)
        return REST_S


_log = structlog.stdlib.get_logger(__name__)


class ProviderEntries:
    """Looks up provider credentials, and reloads them when node.yaml changes.

    If the changed file is invalid, the error is logged and the current credentials remain in use.

    entries: the credentials at startup.
    file: the node.yaml to reload, or None.
    """

    def __init__(self, entries: Mapping[str, Credentials], file: Path | None) -> None:
        self._entries = entries
        self._file = file
        self._seen = self._stamp()

    def __call__(self, name: str) -> Credentials | None:
        """Return a provider's credentials, or None."""
        stamp = self._stamp()
        if self._file is not None and stamp not in (self._seen, None):
            self._seen = stamp
            try:
                self._entries = load(self._file).seal.providers
            except ConfigError as error:
                _log.warning("seal_providers_not_reread", message=str(error))
        return self._entries.get(name)

    def _stamp(self) -> tuple[int, int, int] | None:
        if self._file is None:
            return None
        try:
            status = self._file.stat()
        except OSError:
            return None
        return status.st_mtime_ns, status.st_size, status.st_ino
