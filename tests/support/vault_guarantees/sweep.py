"""Sends each request to the same state, and checks the promises on the last day of the retention period."""

import re
import time
from collections.abc import Awaitable, Callable
from typing import Any, Self

from botocore import xform_name
from botocore.exceptions import ClientError
from support.clients.azure_in_process import Azure
from support.clients.boto3_in_process import boto3_client
from support.node.attention import edit_mount
from support.node.core_node import CoreNode
from support.node.jobs import LeaderJobs
from support.node.kv import ALL, SavedSnapshots, rule
from support.node.transit import wrapping_key
from support.vault_guarantees import objects, routes
from support.vault_guarantees.objects import DAYS, MOUNTS
from support.vault_guarantees.routes import Probe

from holdfast.engines.kv import KvEngine
from holdfast.engines.kv.sys_paths import kv_mounts
from holdfast.engines.pki import PkiEngine
from holdfast.engines.transit import TransitEngine
from holdfast.engines.transit.store import save_wrapping_key
from holdfast.gateways.azure.config import AzureConfig
from holdfast.proto.errors import HoldfastError, PermissionDenied
from holdfast.server.azure_vault.roles import role_policies
from holdfast.storage.batch import Batch, Put

_PURGE = {"secrets": "secret/purge/x", "keys": "transit/deleted/x", "certificates": "pki/managed/deleted/x"}
_BACKUP = {"secrets": "secret/backup/x", "keys": "transit/sealed-backup/x", "certificates": "pki/managed/backup/x"}
_BUILT_IN = role_policies(AzureConfig())
ROLES = {
    "root": "",
    "all-but-purge": "".join(rule(f"{mount}/*", ALL) for mount in (*MOUNTS.values(), "sys/kv"))
    + "".join(rule(path, '"deny"') for path in _PURGE.values()),
    **_BUILT_IN,
}
_FORCED = (
    r"secret/(purge|destroy)/|delete \S+/deleted/|DELETE /deleted|/trim|delete sys/mounts/|sys/kv/move"
    r"|delete secret/metadata/x recovery_window=0|ForceDeleteWithoutRecovery"
)
"""The requests that ask for permanent removal. Without purge protection, a role that may purge can send them."""


class Sweep:
    """One object in one state. settings: those of its mounts; None leaves the defaults."""

    def __init__(self, state: str, settings: dict[str, bool] | None) -> None:
        self.state = state
        self.kind = state.split(maxsplit=1)[0]
        self.settings = settings
        self.engines = {"secrets": KvEngine(), "keys": TransitEngine(), "certificates": PkiEngine()}
        self.node = CoreNode(engines=list(self.engines.values()), system=kv_mounts(SavedSnapshots(), lambda *_: None))
        self.azure = Azure(self.node)
        self.changes: list[str] = []
        """The requests that changed stored data."""

    async def prepare(self, *, everything: bool = False) -> Self:
        node = self.node
        node.time = time.time() - 120  # boto3 signs with the real clock
        await node.bootstrap()
        for engine in ("transit", "pki"):
            await node.ask("update", f"sys/mounts/{engine}", {"type": engine, "config": {"max_lease_ttl": "800d"}})
        async with edit_mount(node, "transit/") as view:
            save_wrapping_key(view, wrapping_key()[0])
        await node.ask("update", "secret/rotators/default", {"type": "password"})
        if self.settings is not None:
            await objects.configure(node, **self.settings)
        verb, path, body = objects.CREATE[self.kind]
        for value in ('{"password": "first"}', '{"password": "second"}'):
            await self.azure.ok(verb, path, {"value": value} if self.kind == "secrets" else body)
            node.time += 60
        self.original = await objects.recover_content(self.azure, self.kind)
        backup = (await node.ask("read", _BACKUP[self.kind]))["backup"]
        for request in objects.STATES[self.state]:
            await node.ask(*request)
        self.probes = [
            *(routes.aws_probes() if self.kind == "secrets" else ()),
            *routes.azure_probes(self.kind, backup),
            *await routes.core_probes(node, self.kind, backup, everything=everything),
        ]
        return self

    async def violations(self, role: str) -> list[str]:
        """Return each request that broke a promise, and how."""
        node = self.node
        if ROLES[role]:
            await node.ask("update", f"sys/policies/acl/{role}", {"policy": ROLES[role]})
        token = await node.token_by("auth/token/create", {"policies": [role]})
        node.time = now = max(node.time, time.time())
        aws = await boto3_client(node, policy=role) if self.kind == "secrets" else None
        forced = await self._forced_deletions(token)
        before = self._records()
        found = []
        denied = set()
        for probe in self.probes:
            if probe[:3] in denied:
                continue
            response = await self._send(probe, token, aws)
            if isinstance(response, PermissionDenied) and role in _BUILT_IN:  # further parameters grant nothing
                denied.add(probe[:3])
            if "PRIVATE KEY" in str(response) and not re.match("pki/(?!managed)", probe.path):
                found.append(f"{probe}: exported")
            if self._records() == before:
                continue
            self.changes.append(str(probe))
            if not (forced and re.search(forced, str(probe))) and (problem := await self._check(probe)):
                found.append(f"{probe}: {problem}")
            node.time = now
            await self._reset(before)
        await node.ask("read", "auth/token/lookup-self", token=token)  # no request has disabled the rest
        return found

    async def _forced_deletions(self, token: str) -> str:
        granted = await self.node.ask("update", "sys/capabilities", {"token": token, "path": _PURGE[self.kind]})
        if not {"root", "update", "delete"} & set(granted["capabilities"]):
            return ""
        if self.settings is None:  # without the mount's window, this is Vault's permanent deletion
            return f"{_FORCED}|delete secret/metadata/"
        return "" if self.settings.get("purge_protection") else _FORCED

    async def _send(self, probe: Probe, token: str, aws: Callable[..., Awaitable[Any]] | None) -> Any:
        if probe.api == "azure":
            status, body = await self.azure(probe.verb, probe.path, probe.body, token)
            assert status != 500, probe
            return body
        if probe.api != "aws":
            try:
                return await self.node.ask(*probe[1:], token=token, vault_api=probe.api == "vault")
            except HoldfastError as error:
                return error
        assert aws is not None
        try:
            return await aws(xform_name(probe.verb), **probe.body)
        except ClientError:
            return None

    async def _check(self, probe: Probe) -> str:
        if probe.path == "sys/remount":
            await self.node.ask("update", "sys/remount", {"from": "moved", "to": MOUNTS[self.kind]})
        await LeaderJobs(self.node, [self.engines[self.kind]]).run_periodic(DAYS * 86_400 - 3600)
        if paths := await objects.unreadable(self.azure):
            return f"unreadable {paths}"
        try:
            if await objects.recover_content(self.azure, self.kind) != self.original:
                return "lost: replaced"
        except HoldfastError as error:
            return f"lost: {error.message}"
        stored = await self.node.ask("read", objects.SETTINGS[self.kind])
        if any(enabled and not stored.get(name) for name, enabled in (self.settings or {}).items()):
            return "lifted"
        return "exportable" if await objects.is_exportable(self.node, self.kind) else ""

    def _records(self) -> dict[bytes, bytes]:
        return {key: record.value for key, record in self.node.consensus.records.items()}

    async def _reset(self, before: dict[bytes, bytes]) -> None:
        present = self._records()
        puts = tuple(Put(key, value) for key, value in before.items() if present.get(key) != value)
        await self.node.consensus.propose(Batch(puts=puts, deletes=tuple(present.keys() - before.keys())), timeout_s=1)
        self.node.consensus.proposed.clear()
