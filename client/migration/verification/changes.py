"""Finds what a running Vault has changed since a snapshot, by comparing that snapshot with a new one.

Vault encrypts each write with a new nonce, so a record with the same bytes was not written. This covers every kind of
data, including what the API never returns. A change is reported unless it is known to be Vault's own bookkeeping, or
the removal of something that had expired.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime

from holdfast.client.migration.snapshot.archive import Archive
from holdfast.client.migration.snapshot.barrier import OUTSIDE_BARRIER, Barrier
from holdfast.client.migration.snapshot.errors import DECODING_ERRORS
from holdfast.client.migration.snapshot.fields import parse_time
from holdfast.client.migration.snapshot.layout import Mount, Namespace
from holdfast.client.migration.snapshot.protobuf import Message
from holdfast.client.migration.snapshot.records import parse_json
from holdfast.client.migration.snapshot.translators.internals import BOOKKEEPING
from holdfast.client.migration.verification.stored import LEASES, TOKENS, Token
from holdfast.common.migration.findings import Finding, Severity

_KIND = "storage entry"
_LOCKOUTS = "core/login/lockedUsers/"

_DERIVED = (*BOOKKEEPING, "sys/token/accessor/", "sys/token/parent/", "sys/token/salt", "sys/expire/token/")
_DERIVED_IN_MOUNT = {
    "approle": ("accessor/", "accessor_local/"),
    "pki": ("crl", "delta-wal/", "config/auto-tidy-last-run"),
}
"""The prefixes of indexes and caches, which change only with another record or with time."""


def find_changes(
    barrier: Barrier, namespaces: Sequence[Namespace], tokens: Mapping[str, Token], current: Archive
) -> list[Finding]:
    """Return the differences between a snapshot, with its namespaces and tokens, and a later snapshot."""
    if current.digest == barrier.archive.digest:
        return []
    changed = list(_find_changed_records(barrier.archive, current))
    if set(barrier.archive.names) - OUTSIDE_BARRIER <= {name for name, _, _ in changed}:
        return [Finding(Severity.DIFFERENT, "snapshot", "", "it is from another cluster than the running Vault")]
    classifier = _Classifier(barrier, namespaces, tokens)
    found = (classifier.classify(*change) for change in changed if change[0] not in OUTSIDE_BARRIER)
    return list(dict.fromkeys(filter(None, found)))


def _find_changed_records(old: Archive, new: Archive) -> Iterator[tuple[str, int | None, bytes | None]]:
    """Yield the name, the old position and the new value of each record that differs."""
    positions = {name: position for position, name in enumerate(old.names)}
    for position, name in enumerate(new.names):
        before, value = positions.pop(name, None), new.value(position)
        if before is None or old.value(before) != value:
            yield name, before, value
    yield from ((name, before, None) for name, before in positions.items())


class _Classifier:
    """Names the object to which a changed record belongs."""

    def __init__(self, barrier: Barrier, namespaces: Sequence[Namespace], tokens: Mapping[str, Token]) -> None:
        self._barrier = barrier
        self._namespaces = namespaces[::-1]  # the root namespace's records include all others
        self._now = datetime.now(UTC).timestamp()
        self._tokens = {token.record: token for token in tokens.values()}
        ended = {token_id: token for token_id, token in tokens.items() if token.valid_until <= self._now}
        self._ended_ids = ended.keys()
        self._ended_cubbyholes = {token.cubbyhole for token in ended.values()}

    def classify(self, name: str, position: int | None, value: bytes | None) -> Finding | None:
        """Return the difference that a changed record stands for, or None if it does not matter."""
        old = new = None
        with suppress(*DECODING_ERRORS):
            old = None if position is None else self._barrier.decrypt(position)
        with suppress(*DECODING_ERRORS):  # after a key rotation, the snapshot's keyring cannot decrypt it
            new = None if value is None else self._barrier.decrypt_value(name, value)
        if old is not None and old == new:
            return None
        action = "created" if position is None else "deleted" if value is None else "changed"
        namespace = next(other for other in self._namespaces if name.startswith(other.records.prefix))
        mounts = (mount for mount in namespace.mounts if mount.type not in ("system", "token"))
        if mount := next((mount for mount in mounts if name.startswith(mount.records.prefix)), None):
            found = self._classify_in_mount(mount, name.removeprefix(mount.records.prefix), old, new, action)
        else:
            found = self._classify_in_namespace(name.removeprefix(namespace.records.prefix), old, new, action)
        return found and Finding(
            Severity.DIFFERENT, found[0], namespace.path + found[1], f"{action} in Vault after the snapshot"
        )

    def _classify_in_namespace(
        self, name: str, old: bytes | None, new: bytes | None, action: str
    ) -> tuple[str, str] | None:
        if name.startswith(_DERIVED):
            return None
        if name.startswith(_LOCKOUTS):  # the rest of the name can be a role ID
            return None if action == "deleted" else ("user lockout", _LOCKOUTS)
        if name.startswith(TOKENS):
            token = self._tokens.get(name.removeprefix(TOKENS))
            if token is not None:
                return None if token.valid_until <= self._now and action == "deleted" else self._name_token(token, new)
            return "token", str(_field(new, "accessor") or name)
        if name.startswith(LEASES):
            has_ended = self._has_passed(old, "expire_time") or _field(old, "client_token") in self._ended_ids
            if has_ended and (action == "deleted" or self._has_passed(new, "expire_time")):
                return None
            if _field(new or old, "auth") and not _field(new or old, "secret"):
                token = self._tokens.get(name.rpartition("/")[2].partition(".")[0])
                return None if token is None else ("token", token.accessor)  # a new token has its own record
            return "lease", name.removeprefix(LEASES)
        return _KIND, name

    def _name_token(self, token: Token, new: bytes | None) -> tuple[str, str] | None:
        """Name a changed token, unless it has expired and Vault has marked it for deletion."""
        is_being_deleted = token.valid_until <= self._now and _field(new, "num_uses") == -1
        return None if is_being_deleted else ("token", token.accessor)

    def _classify_in_mount(
        self, mount: Mount, name: str, old: bytes | None, new: bytes | None, action: str
    ) -> tuple[str, str] | None:
        if name.startswith(_DERIVED_IN_MOUNT.get(mount.type, ())):
            return None
        if mount.type == "cubbyhole":
            has_ended = action == "deleted" and name.partition("/")[0] in self._ended_cubbyholes
            return None if has_ended else ("cubbyhole secret", mount.api_path + name.partition("/")[2])
        if mount.type == "approle" and action == "deleted" and self._has_passed(old, "expiration_time"):
            return None
        if mount.type != "kv":
            return None if (name, action) == ("salt", "created") else (_KIND, mount.api_path + name)
        if mount.options.get("version") != "2":
            return "secret", mount.api_path + name
        folder = name.split("/")[1:2]
        if folder == ["versions"]:  # Vault writes the metadata too
            return None
        with suppress(*DECODING_ERRORS):
            if folder == ["metadata"] and (path := Message(new or old or b"").string(1)):
                return "secret", mount.api_path + path
        is_unused = action == "created" and folder in (["salt"], ["policy"], ["archive"])  # created by the first read
        return None if is_unused else (_KIND, mount.api_path + "".join(folder))

    def _has_passed(self, record: bytes | None, name: str) -> bool:
        with suppress(*DECODING_ERRORS):
            moment = parse_time(str(_field(record, name) or ""))
            return moment is not None and moment.timestamp() <= self._now
        return False


def _field(record: bytes | None, name: str) -> object:
    """Return a field of a JSON record, or None if there is no such record or field."""
    with suppress(*DECODING_ERRORS):
        value = parse_json(record or b"")[name]
        return bool(value) if isinstance(value, (dict, list)) else value
    return None
