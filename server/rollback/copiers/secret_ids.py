"""Brings the secret IDs of an AppRole role up to date. Only their HMACs are known, so writing one needs `sys/raw`."""

import hashlib
import hmac
from datetime import timedelta
from functools import partial

from holdfast.auth.approle import records as approle
from holdfast.auth.approle.records import Role, SecretId
from holdfast.common.content_digest import is_same
from holdfast.core.plugin.records import find
from holdfast.server.rollback import raw_storage
from holdfast.server.rollback.area import Area, for_each
from holdfast.server.rollback.copiers.objects import Data
from holdfast.server.rollback.raw_storage import RawStorage
from holdfast.server.rollback.report import Severity
from holdfast.server.rollback.snapshot import parse_time
from holdfast.storage.paths import local_path

_KIND = "secret ID"
_NO_EXPIRY = "0001-01-01T00:00:00Z"
_NO_HASH = "release 0.4.0 or earlier stored them without Vault's hash"
_RECORDS_PER_ID = 2


async def carry_secret_ids(area: Area, name: str, role: Role, *, exists: bool) -> None:
    """Destroy, update and create secret IDs as Holdfast did. exists: whether Vault has the role."""
    path = f"role/{name}"
    valid = await _load_valid(area, role)
    imported = set(area.imported(f"{path}/secret-id/"))
    present = set(await area.list_vault(f"{path}/secret-id")) if exists and (imported or valid) else set[str]()
    await for_each(sorted(imported & present), partial(_apply_uses, area, name, valid))
    _report_lost(area, name, len(valid.keys() & imported - present), "Vault has destroyed them")
    issued = [secret for accessor, secret in valid.items() if accessor not in imported]
    portable = [secret for secret in issued if secret.vault_hmac]
    _report_lost(area, name, len(issued) - len(portable), _NO_HASH)
    if not portable:
        return
    if obstacle := await raw_storage.find_obstacle(area):
        _report_lost(area, name, sum(secret.accessor not in present for secret in portable), obstacle)
    elif exists:
        key = (await approle.hashes(area.view())).vault_key(role)
        await _create(area, name, key, portable, present - (imported - valid.keys()))
    elif area.run.report.dry_run:
        area.run.report.writes += _RECORDS_PER_ID * len(portable)
        for secret in portable:
            area.changed("create", _KIND, _label(name, secret.accessor))
    else:
        _report_lost(area, name, len(portable), "Vault does not have the role")


async def predict_losses(area: Area, obstacle: str) -> None:
    """Report a mount's secret IDs that cannot be copied back. obstacle: why `sys/raw` cannot be used, or ""."""
    for name in await area.records("role"):
        role = await approle.load_role(area.view(), name)
        assert role is not None
        valid = (await _load_valid(area, role)).values()
        imported = set(area.imported(f"role/{name}/secret-id/"))
        issued = [secret for secret in valid if secret.accessor not in imported]
        if obstacle:
            used = [s for s in valid if s.accessor in imported and s.uses_left and s.updated >= area.run.imported_at]
            _report_lost(area, name, len(issued) + len(used), obstacle)
        else:
            _report_lost(area, name, sum(not secret.vault_hmac for secret in issued), _NO_HASH)


async def _load_valid(area: Area, role: Role) -> dict[str, SecretId]:
    snapshot = area.run.snapshot
    prefix = local_path(area.prefix) if role.local_secret_ids else area.prefix
    valid = {}
    async for hashed in snapshot.walk(prefix, f"secret/{role.uuid}/id"):
        view = snapshot.transaction().view(prefix)
        secret = await find(view, approle.secret_path(role.uuid, hashed), SecretId)
        if secret is not None and not secret.ended(snapshot.runtime.now()):
            valid[secret.accessor] = secret
    return valid


def _label(name: str, accessor: str) -> str:
    return f"role/{name} (accessor {accessor})"


def _report_lost(area: Area, name: str, count: int, cause: str) -> None:
    if count:
        reason = (
            f"{cause} ({count:,}): their holders need new ones, with the same role ID. Until then, disable the"
            " mount's user lockout in Vault, or their failed logins lock out the whole role"
        )
        area.add(Severity.NOT_CARRIED, "secret IDs", f"role/{name}", reason)


async def _look_up(area: Area, name: str, accessor: str) -> Data | None:
    return await area.query_vault(f"role/{name}/secret-id-accessor/lookup", {"secret_id_accessor": accessor})


async def _apply_uses(area: Area, name: str, valid: dict[str, SecretId], accessor: str) -> None:
    """Destroy an imported secret ID that Holdfast no longer accepts, or lower its remaining uses."""
    ours = valid.get(accessor)
    label = _label(name, accessor)
    if ours is not None and not ours.uses_left:
        return
    with area.carrying(_KIND, label):
        current = await _look_up(area, name, accessor)
        if current is None or (ours is not None and current["secret_id_num_uses"] <= ours.uses_left):
            return
        if ours is not None:
            if not (obstacle := await raw_storage.find_obstacle(area)):
                area.changed("update", _KIND, label)
                await (await _Records.open(area, name)).lower_uses(ours)
                return
            reason = f"{obstacle}, so it is destroyed instead of losing uses: its holder needs a new one"
            area.add(Severity.NOT_CARRIED, _KIND, label, reason)
        area.changed("revoke", _KIND, label)
        await area.write(f"role/{name}/secret-id-accessor/destroy", {"secret_id_accessor": accessor})


async def _create(area: Area, name: str, key: str, secrets: list[SecretId], present: set[str]) -> None:
    """Store secret IDs whose HMACs were made with `key`. present: the accessors that remain in Vault."""
    records = await _Records.open(area, name)
    if records.key != key:
        if present:
            _report_lost(area, name, len(secrets), "they would invalidate those that Vault has issued since the import")
            return
        await records.replace_key(key)

    async def create(secret: SecretId) -> None:
        with area.carrying(_KIND, _label(name, secret.accessor)):
            if secret.accessor not in present:
                area.changed("create", _KIND, _label(name, secret.accessor))
                await records.create(secret)
            await records.verify(secret, secret.vault_hmac)

    await for_each(secrets, create)


class _Records:
    """Vault's records of one role's secret IDs, in the format that the import reads."""

    def __init__(self, area: Area, name: str, role: Data, salt: bytes) -> None:
        self._area = area
        self._raw = RawStorage(area)
        self._name = name
        self._role = role
        self._salt = salt
        self._suffix = "_local" if role.get("secret_id_prefix") == "secret_id_local/" else ""

    @classmethod
    async def open(cls, area: Area, name: str) -> _Records:
        raw = RawStorage(area)
        return cls(area, name, await raw.read_json(f"role/{name}"), await raw.read("salt") or b"")

    @property
    def key(self) -> str:
        return str(self._role["hmac_key"])

    async def replace_key(self, key: str) -> None:
        self._role["hmac_key"] = key
        await self._raw.write_json(f"role/{self._name}", self._role)

    async def create(self, secret: SecretId) -> None:
        record = {
            "secret_id_accessor": secret.accessor,
            "secret_id_num_uses": secret.uses_left,
            "secret_id_ttl": secret.ttl * 10**9,
            "creation_time": secret.created.isoformat(),
            "last_updated_time": secret.updated.isoformat(),
            "expiration_time": secret.expires.isoformat() if secret.expires else _NO_EXPIRY,
            "metadata": secret.metadata,
            "cidr_list": secret.cidrs,
            "token_cidr_list": secret.token_cidrs,
        }
        await self._raw.write_json(self._accessor_path(secret), {"secret_id_hmac": secret.vault_hmac})
        await self._raw.write_json(self._path(secret.vault_hmac), record)  # last, because Vault lists these

    async def lower_uses(self, secret: SecretId) -> None:
        digest = (await self._raw.read_json(self._accessor_path(secret)))["secret_id_hmac"]
        record = await self._raw.read_json(self._path(digest))
        await self._raw.write_json(self._path(digest), record | {"secret_id_num_uses": secret.uses_left})
        await self.verify(secret, digest, networks=(record["cidr_list"], record["token_cidr_list"]))

    async def verify(self, secret: SecretId, digest: str, networks: tuple[object, object] | None = None) -> None:
        """Look a secret ID up through Vault's API, and delete it unless it has its restrictions.

        networks: the CIDR blocks of the secret ID and of its tokens, if Vault has its own spelling of them.
        """
        if self._area.run.report.dry_run:
            return
        current = await _look_up(self._area, self._name, secret.accessor)
        if current is None or not _has_restrictions(current, secret, networks or (secret.cidrs, secret.token_cidrs)):
            await self._raw.delete(self._path(digest))
            reason = "Vault did not read its record as it was written, so it is deleted: its holder needs a new one"
            self._area.add(Severity.NOT_CARRIED, _KIND, _label(self._name, secret.accessor), reason)

    def _path(self, digest: str) -> str:
        folder = hmac.digest(self.key.encode(), self._name.encode(), "sha256").hex()
        return f"secret_id{self._suffix}/{folder}/{digest}"

    def _accessor_path(self, secret: SecretId) -> str:
        return f"accessor{self._suffix}/{hashlib.sha256(self._salt + secret.accessor.encode()).hexdigest()}"


def _has_restrictions(current: Data, secret: SecretId, networks: tuple[object, object]) -> bool:
    expiry_error = abs(parse_time(current["expiration_time"]) - (secret.expires or parse_time(None)))
    return (
        (not secret.uses_left or 0 < current["secret_id_num_uses"] <= secret.uses_left)
        and expiry_error <= timedelta(seconds=2)  # the import rounds times
        and is_same(current["metadata"], secret.metadata)
        and all(map(is_same, (current["cidr_list"], current["token_bound_cidrs"]), networks, strict=True))
    )
