"""Reads a vault's state from the records of its mounts, policies and network rules. A vault has no record itself."""

from collections.abc import Mapping
from dataclasses import replace

from holdfast.auth.jwt import bearer
from holdfast.common.azure_vault import DAY_S, ENGINES, Kind, VaultMount, VaultRole, VaultState
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount, mount_table
from holdfast.core.plugin import StorageView, records
from holdfast.core.plugin.helpers import soft_delete
from holdfast.core.plugin.walking import scan_tree
from holdfast.core.policy.store import policy_text
from holdfast.core.policy_names import policy_prefix
from holdfast.engines.kv.records import read_settings
from holdfast.engines.kv.recovery import RECOVERABLE_S
from holdfast.engines.pki.managed import store as certificate_store
from holdfast.engines.transit import store as key_store
from holdfast.engines.transit.soft_delete import decode_deleted
from holdfast.gateways.azure.config import AzureConfig
from holdfast.server.azure_vault.networks import VaultNetworks
from holdfast.server.azure_vault.roles import HEADER, role_policies
from holdfast.storage.transaction import Transaction

_EXPORTABLE_KEYS_MAX = 20


class VaultReader:
    """Reads the vault of one namespace."""

    def __init__(self, txn: Transaction, scope: Scope, config: AzureConfig) -> None:
        self._txn = txn
        self._scope = scope
        self._config = config
        self._paths: Mapping[Kind, str] = {
            "secrets": config.secrets,
            "keys": config.keys,
            "certificates": config.certificates,
        }

    async def is_vault(self) -> bool:
        """Return whether the namespace is used as a vault, because mounts with these names are common without Azure."""
        secrets, keys, certificates = [await self._read_mount(kind) for kind in ENGINES]
        if any(mount.state == "managed" for mount in (secrets, keys, certificates)):
            return True
        if keys.purge_protection or certificates.purge_protection:
            return True
        if self._config.domain and not self._scope.is_root:
            return True
        view = await self._open(certificates.path, "pki")
        return view is not None and bool(await view.list(certificate_store.FOLDER, limit=1))

    async def read(self, networks: VaultNetworks) -> VaultState:
        """Return the state, without its problems and exportable keys."""
        config = self._config
        jwt = await self._open(f"auth/{config.jwt}", "jwt", "oidc")
        identities = None if jwt is None else await records.find(jwt, bearer.PATH, bearer.BearerConfig)
        return VaultState(
            mounts=[networks.add_rules(await self._read_mount(kind)) for kind in ENGINES],
            roles=[await self._read_role(name, policy) for name, policy in role_policies(config).items()],
            domain=config.domain,
            approle_mount=config.approle,
            jwt_mount=config.jwt,
            has_approle=await self._find(f"auth/{config.approle}") is not None,
            has_parent_rules=any(networks.inherited(path) for path in self._paths.values()),
            rule_names=sorted(networks.own),
            managed_identity_roles=[] if identities is None else list(identities.roles),
        )

    async def list_exportable_keys(self) -> list[str]:
        """Return the first keys that would stay exportable if their mount were adopted."""
        view = await self._open(self._config.keys, "transit")
        if view is None or (await soft_delete.rules(view)).azure_vault:
            return []
        names = []
        async for name in scan_tree(view, key_store.KEYS):
            if (key := await key_store.find(view, name)) is not None and key.exportable:
                names.append(name)
            if len(names) == _EXPORTABLE_KEYS_MAX:
                return names
        async for name in scan_tree(view, key_store.DELETED):
            deleted = decode_deleted(await view.get(f"{key_store.DELETED}/{name}"))
            if deleted is not None and deleted.key.exportable:
                names.append(f"{name} (deleted)")
            if len(names) == _EXPORTABLE_KEYS_MAX:
                break
        return names

    async def _read_mount(self, kind: Kind) -> VaultMount:
        mount = VaultMount(kind=kind, path=self._paths[kind])
        entry = await self._find(mount.path)
        if entry is None:
            return mount
        if entry.type != ENGINES[kind] or entry.local or (kind == "secrets" and entry.options.get("version") == "1"):
            return replace(mount, state="unsuitable")
        if entry.unused:
            return replace(mount, state="unused")
        view = self._txn.view(entry.records(self._scope))
        settings = await read_settings(view) if kind == "secrets" else await soft_delete.rules(view)
        retention_s = settings.days * DAY_S if isinstance(settings, soft_delete.Rules) else settings.recovery_window_s
        return replace(
            mount,
            state="managed" if settings.azure_vault else "unmanaged",
            retention_s=retention_s or RECOVERABLE_S,
            purge_protection=settings.purge_protection,
        )

    async def _read_role(self, name: str, policy: str) -> VaultRole:
        role = VaultRole(name=name, policy=policy)
        stored = policy_text(name, await self._txn.view(policy_prefix(self._scope)).get(name))
        if stored is None:
            return role
        if stored.strip() == policy.strip():
            return replace(role, state="current")
        return replace(role, state="differs" if stored.startswith(HEADER) else "custom")

    async def _find(self, path: str) -> Mount | None:
        return (await mount_table(self._txn, self._scope)).mounts.get(f"{path}/")

    async def _open(self, path: str, *types: str) -> StorageView | None:
        entry = await self._find(path)
        return self._txn.view(entry.records(self._scope)) if entry is not None and entry.type in types else None
