"""Key services in memory, for simulated nodes with declared seals. The real providers need processes and real time."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Any
from unittest import mock

import msgspec
from support.virtual.replication_sim import cluster
from support.virtual.replication_sim.environment import CLUSTER_NAME
from support.virtual.simulated_sites import Site, create_members, run_sites

from holdfast.cluster.seal.providers.contract import Health, ProviderError
from holdfast.cluster.seal.providers.processes import ProviderProcesses
from holdfast.cluster.seal.providers.requests import OUTDATED, ProviderRequest
from holdfast.server.config import SealSettings

_LOCATION = ("address", "endpoint", "region")
_ENTRIES = {"age": {"identity_file": "none"}, "pkcs11": {"module": "none"}}


class KeyServices:
    """Every key exists at every location, and a ciphertext needs its own key and version."""

    def __init__(self) -> None:
        self.files: dict[str, SealSettings] = {}
        """Each node's `seal` section, for its next start."""
        self.disabled: set[str] = set()
        """The keys and locations that are gone. `VALUE@NODE` is gone for one node."""
        self.versions = [1]
        self.reports_versions = True
        self.unwraps = 0
        """How many times a service has returned a plaintext."""

    async def run(self, order: ProviderRequest) -> bytes:
        if any({value, f"{value}@{CLUSTER_NAME.get()}"} & self.disabled for value in order.parameters.values()):
            raise ProviderError(Health.UNREACHABLE, "it is disabled")
        key = {name: value for name, value in order.parameters.items() if name not in _LOCATION}
        if order.operation == "wrap":
            return msgspec.msgpack.encode([key, self.versions[-1], order.data])
        used_key, version, plaintext = msgspec.msgpack.decode(order.data)
        if used_key != key or version not in self.versions:
            raise ProviderError(Health.WRONG_KEY, "it needs another key")
        if order.operation == "unwrap":
            self.unwraps += 1
            return plaintext
        return b"" if self.reports_versions and version == self.versions[-1] else OUTDATED

    async def restart(self, *sites: Site, seal: SealSettings | None = None) -> None:
        """Restart the nodes one at a time, and give each the time to unseal itself."""
        for site in sites:
            if seal is not None:
                self.files[site.cluster.name] = seal
            site.cluster.crash()
            await site.cluster.start()
            await asyncio.sleep(6)


def declare(kind: str, parameters: Mapping[str, str] | None) -> SealSettings:
    """Return a `seal` section with the provider `kms`; without parameters, only with its credentials."""
    section = {
        "seal_on_quorum_loss": False,
        "on_quorum_return": "auto",
        "provider_check_interval": 10,
        "providers": {"kms": {"type": kind, **_ENTRIES.get(kind, {})}},
        "provider_keys": {} if parameters is None else {"kms": parameters},
    }
    return msgspec.convert(section, SealSettings)


def run_declared(
    scenario: Callable[..., Awaitable[None]], seal: SealSettings, count: int = 1, *, members: bool = True
) -> None:
    """Call `scenario` with the key services and the nodes, initialized with this seal. members: of one cluster."""
    services = KeyServices()
    create_node = cluster.SimulatedNode

    def create_with_seal(owner: cluster.Cluster, config: Any, runtime: Any) -> cluster.SimulatedNode:
        owner.probes_readiness = False
        return create_node(owner, msgspec.structs.replace(config, seal=services.files.get(owner.name, seal)), runtime)

    with (
        mock.patch.object(ProviderProcesses, "run", services.run),
        mock.patch.object(cluster, "SimulatedNode", create_with_seal),
    ):
        run_sites(lambda *sites: scenario(services, *sites), count, **({"create": create_members} if members else {}))
