"""Asks an imported cluster how it would decide requests. Nothing is changed, and no use of a token is consumed."""

import itertools
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from holdfast.client.sync import Client

UNKNOWN = "hmac-sha256:"
"""Stands for a string of which only a hash is known. Hashes in an audit log begin with it."""

BATCH_MAX = 500
_BATCH_CHARS_MAX = 512 * 1024
_PATH = "sys/import/dry-run"


@dataclass(frozen=True, repr=False)
class Question:
    """A hypothetical request. It has no token unless `accessor` or `policies` is set."""

    operation: str
    """A capability. "update" is a create if the object does not exist, and "create" assumes that it does not."""
    path: str
    namespace: str = ""
    data: Mapping[str, Any] = field(default_factory=dict)
    accessor: str = ""
    """Names a stored token."""
    policies: Sequence[str] | None = None
    """The policies of a hypothetical token, which is used if `accessor` names no valid token."""
    entity_id: str = ""
    """The hypothetical token's entity."""
    identity_policies: Sequence[str] | None = None
    """Replaces the policies that this entity has now."""
    token_namespace: str | None = None
    """None for `namespace` or any of its ancestors."""
    batch: bool = False
    wrap_ttl_s: int = 0
    address: str = ""
    """The client's IP address. Without it, the token's bound CIDRs are not checked."""
    metadata: Mapping[str, str] = field(default_factory=dict)
    """Values that the metadata of the entity's aliases may have had. The result is unknown if they change it."""
    may_exist: bool = False
    """An object that does not exist may have existed. The result is unknown if that changes it."""


@dataclass(frozen=True, slots=True)
class Decision:
    """What the cluster would do with a request before its handler runs, or with a token's renewal."""

    outcome: str
    """One of "allowed", "denied", "unsupported" (authorized, but not served) and "unknown"."""
    cause: str = ""
    detail: str = ""
    """Explains the cause, and contains no parameter's value."""
    operation: str = ""
    """The effective operation, which for a write is "create" or "update"."""
    route: str = ""
    """The declared path, such as `kv:data/{path...}`; empty if none matches."""
    mount: str = ""
    rule: str = ""
    """The path, as written, of the rule that decides, or of the templated rule that fails to grant the request."""
    rule_policies: tuple[str, ...] = ()
    uses_template: bool = False
    """A templated rule might match the path, so the entity's attributes can matter."""
    policies: tuple[str, ...] = ()
    """The policies of the token and its entity."""
    is_stored_token: bool = False
    is_public: bool = False
    """The path needs no token."""
    ttl_s: int | None = None
    """The token's new TTL, if the request renews a stored token."""


def decide(client: Client, questions: Iterable[Question]) -> Iterator[Decision]:
    """Yield the decision about each question, in order. The client needs a root token."""
    for batch in _batches(map(_encode, questions)):
        for result in (client.logical.write(f"{_PATH}/requests", {"requests": batch}).data or {})["results"]:
            yield Decision(**result | {name: tuple(result.get(name, ())) for name in ("policies", "rule_policies")})


def hash_values(client: Client, values: Iterable[str]) -> dict[str, str]:
    """Return the values by their hashes in Vault's audit logs, under the salt of each imported device."""
    by_hash: dict[str, str] = {}
    for batch in _batches({"value": value} for value in values):
        hashes = (client.logical.write(f"{_PATH}/hashes", {"values": batch}).data or {})["hashes"]
        for item, digests in zip(batch, hashes, strict=True):
            by_hash.update((UNKNOWN + digest, item["value"]) for digest in digests)
    return by_hash


def _encode(question: Question) -> dict[str, Any]:
    optional = "policies", "identity_policies", "token_namespace"
    return {
        name: list(value) if isinstance(value, tuple) else value
        for name, value in vars(question).items()
        if value or (value is not None and name in optional)
    }


def _batches(items: Iterable[dict[str, Any]]) -> Iterator[list[dict[str, Any]]]:
    remaining = iter(items)
    while batch := list(itertools.islice(remaining, BATCH_MAX)):
        yield from _split(batch)


def _split(batch: list[dict[str, Any]]) -> Iterator[list[dict[str, Any]]]:
    if len(batch) == 1 or len(json.dumps(batch)) <= _BATCH_CHARS_MAX:
        yield batch
    else:
        yield from _split(batch[: len(batch) // 2])
        yield from _split(batch[len(batch) // 2 :])
