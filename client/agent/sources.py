"""Reads, writes and renews one secret, and derives its deadlines from the response. Runs in any thread."""

import contextlib
import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qsl

from holdfast.client.agent.certificates import stored_certificate
from holdfast.client.renewal.lease_terms import renew_lease, schedule_lease
from holdfast.client.renewal.schedule import ROTATION_S, Value
from holdfast.client.results import LogicalResponse
from holdfast.common.file_kinds import is_file
from holdfast.common.gotemplate.values import StringMap, Struct
from holdfast.common.kv_paths import KvPath
from holdfast.proto.errors import NotFound, PermissionDenied, Unimplemented

if TYPE_CHECKING:
    from holdfast.client.sync import Client

log = logging.getLogger("holdfast.agent")

Key = tuple[str, tuple[tuple[str, str], ...]]
"""Identifies a secret: a path, which ends with a slash for a listing, and the parameters of a write."""

Place = tuple[str, str]
"""The mount and the name of a secret that can be watched."""


@dataclass(frozen=True)
class Secret:
    """A response."""

    fields: Mapping[str, Any] = field(repr=False)
    """By the names that templates use. For a stored certificate, the result of `pkiCert`."""
    request_id: str = field(default="", compare=False)
    place: Place | None = None

    @property
    def lease_id(self) -> str:
        """The ID of the lease, or "" if there is none."""
        return str(self.fields.get("LeaseID", ""))


@dataclass(kw_only=True)
class Sources:
    """Sends the requests for secrets. interval_s, renew_at, vault_timing: as in AgentSettings."""

    client: Client
    clock: Callable[[], float]
    wall_clock: Callable[[], float]
    interval_s: float
    renew_at: float
    vault_timing: bool
    located: dict[Key, Place | None] = field(default_factory=dict)
    """The secrets whose paths need no lookup of their mount."""
    _mounts: dict[str, tuple[str, bool]] = field(default_factory=dict)

    def fetch(self, key: Key) -> Value[Secret]:
        """Get a new value. Raises HoldfastError."""
        path, parameters = key
        if key in self.located:
            return self._read_at(path, self.located[key], {})
        if parameters:
            return self._write(path, {name: value for name, value in parameters if name})
        return self._list(path.removesuffix("/")) if path.endswith("/") else self._read(path)

    def renew(self, value: Value[Secret]) -> Value[Secret]:
        """Renew a lease. Raises transient errors."""
        ttl_s = int(value.content.fields["LeaseDuration"])
        return renew_lease(self.client.logical, value, value.content.lease_id, ttl_s, self.clock, log)

    def load_certificate(self, key: Key, destination: str) -> Value[Secret] | None:
        """Return the certificate in a destination file, unless it is due to be replaced."""
        content = ""
        with contextlib.suppress(OSError):
            if is_file(Path(destination)):
                content = Path(destination).read_text(errors="replace")
        stored = stored_certificate(content, dict(key[1]))
        if stored is None:
            return None
        replace_at_s = stored.not_before_s + (stored.not_after_s - stored.not_before_s) * self.renew_at
        if replace_at_s <= self.wall_clock():
            return None
        offset_s = self.clock() - self.wall_clock()
        return Value(
            content=Secret(stored.value), due_s=replace_at_s + offset_s, expires_s=stored.not_after_s + offset_s
        )

    def _list(self, path: str) -> Value[Secret]:
        mount, versioned = self._mount_of(path)
        if versioned and not f"{path}/".startswith(f"{mount}/metadata/"):
            path = f"{mount}/metadata{path.removeprefix(mount)}"
        try:
            listing = self.client.logical.list(f"{path}/").data or {}
        except NotFound:
            listing = {}
        return Value(content=Secret({"keys": sorted(listing.get("keys", []))}), due_s=self.clock() + self.interval_s)

    def _write(self, path: str, data: dict[str, Any]) -> Value[Secret]:
        mount, versioned = self._mount_of(path)
        if versioned:
            path = _versioned_path(mount, path)
            data = {"data": data}
        return self._to_value(self.client.logical.write(path, data, ignore_unknown=True), None)

    def _read(self, target: str) -> Value[Secret]:
        path, _, query = target.partition("?")
        parameters = dict(parse_qsl(query))
        mount, versioned = self._mount_of(path)
        place = None
        if versioned:
            path = _versioned_path(mount, path)
            if path.startswith(f"{mount}/data/") and not parameters:
                place = mount, path.removeprefix(f"{mount}/data/")
        return self._read_at(path, place, parameters)

    def _read_at(self, path: str, place: Place | None, parameters: Mapping[str, str]) -> Value[Secret]:
        response = self.client.logical.read(path, parameters or None)
        data = response.data or {}
        deleted = data.get("data") is None and (place is not None or data.keys() == {"data", "metadata"})
        if deleted or (response.data is None and not response.auth):
            raise NotFound(f"there is no secret at {path}.")
        return self._to_value(response, place)

    def _to_value(self, response: LogicalResponse, place: Place | None) -> Value[Secret]:
        fields = {
            "LeaseID": response.lease_id,
            "LeaseDuration": response.lease_duration_s,
            "Renewable": response.renewable,
            "Data": response.data or {},
            "Warnings": list(response.warnings),
            "Auth": _auth_struct(response.auth) if response.auth else None,
            "WrapInfo": response.wrap_info,
        }
        secret = Secret(fields, response.request_id, place)
        now_s = self.clock()
        if response.lease_id and response.lease_duration_s:
            return schedule_lease(secret, response, now_s, self.renew_at)
        if lifetime_s := self._lifetime_s(response):
            return Value(content=secret, due_s=now_s + lifetime_s * self.renew_at, expires_s=now_s + lifetime_s)
        if (countdown_s := _countdown_s(response.data or {})) is not None:
            rotation_s = now_s + max(countdown_s, 0)
            due_s = min(now_s + self.interval_s, rotation_s + ROTATION_S)  # someone may also rotate it earlier
            return Value(content=secret, due_s=due_s, valid_until_s=rotation_s)
        return Value(content=secret, due_s=now_s + self._polling_interval_s(response))

    def _lifetime_s(self, response: LogicalResponse) -> float:
        """Return the remaining lifetime of a token or a certificate, or 0."""
        data = response.data or {}
        if "certificate" in data and isinstance(expiration := data.get("expiration"), int):
            return max(2.0, expiration - self.wall_clock())  # this machine's clock may be ahead
        return float((response.auth or {}).get("lease_duration") or 0)

    def _polling_interval_s(self, response: LogicalResponse) -> float:
        if self.vault_timing and response.lease_duration_s:  # the `ttl` of a KV version 1 secret
            return min(self.interval_s, response.lease_duration_s * self.renew_at)
        return self.interval_s

    def _mount_of(self, path: str) -> tuple[str, bool]:
        """Return a path's mount and whether it is KV version 2, or (path, False) if the mount cannot be looked up."""
        if path not in self._mounts:
            try:
                mount = self.client.logical.read(f"sys/internal/ui/mounts/{path}").data or {}
            except NotFound, PermissionDenied, Unimplemented:
                return path, False
            versioned = mount.get("type") == "kv" and (mount.get("options") or {}).get("version") == "2"
            self._mounts[path] = str(mount.get("path", "")).strip("/"), versioned
        return self._mounts[path]


def ignore_countdown(previous: Value[Secret] | None, value: Value[Secret]) -> Value[Secret]:
    """Keep a static role's content if only its `ttl` has decreased, which must not reload or restart a program."""
    if previous is None or value.content.lease_id:
        return value
    before = previous.content.fields.get("Data") or {}
    after = value.content.fields.get("Data") or {}
    before_s = _countdown_s(before)
    after_s = _countdown_s(after)
    if before_s is None or after_s is None or after_s > before_s or before != {**after, "ttl": before_s}:
        return value
    return replace(value, content=previous.content)


def _countdown_s(data: Mapping[str, Any]) -> int | None:
    """Return the time until a static role's scheduled rotation, or None for another secret."""
    rotates = "rotation_period" in data or "rotation_schedule" in data
    return ttl if rotates and isinstance(ttl := data.get("ttl"), int) else None


def _versioned_path(mount: str, path: str) -> str:
    """Insert `data/` into a path of a KV version 2 mount, unless the path already names an endpoint."""
    return KvPath(f"{mount}/", path.removeprefix(mount).strip("/")).template_path()


def _auth_struct(auth: Mapping[str, Any]) -> Struct:
    """Return a response's `auth` with Vault Agent's field names. The API's own names work too."""
    fields = {
        "ClientToken": auth.get("client_token", ""),
        "Accessor": auth.get("accessor", ""),
        "Policies": auth.get("policies") or [],
        "Metadata": StringMap(auth.get("metadata") or {}),
        "LeaseDuration": auth.get("lease_duration", 0),
        "Renewable": auth.get("renewable", False),
    }
    return Struct(fields, hidden=auth)
