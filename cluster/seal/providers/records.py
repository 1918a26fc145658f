"""The record of all providers, stored unencrypted under `cluster_key("seal/providers")` for sealed nodes to read.

    record = format (1 byte, 1) msgpack of ProviderList

All providers share one record, so every change conflicts with concurrent changes and with a root key rotation, which
renews all wraps in one batch.
"""

import msgspec

from holdfast.cluster.seal.providers.contract import NAME_PATTERN, Binding
from holdfast.proto.errors import Corruption
from holdfast.storage.decoding import decode_after_format, encode_after_format
from holdfast.storage.keys import cluster_key

PROVIDERS_KEY = cluster_key("seal/providers")
"""The storage key of the ProviderList."""

PROVIDERS_MAX = 16
PRIORITY_MAX = 1000


class PreviousWrap(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The root key under a key that the provider used before."""

    type: str
    parameters: dict[str, str]
    wrap: bytes


class ProviderRecord(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """One provider's record. It contains no secret.

    priority: 1 to PRIORITY_MAX; the lowest is tried first.
    parameters: the provider's address and key.
    wrap: the encrypted root key (see `envelope`).
    enrolled_ms: Unix time in milliseconds, on the clock of the node `enrolled_by`.
    """

    name: str
    type: str
    priority: int
    parameters: dict[str, str]
    wrap: bytes
    enrolled_ms: int
    enrolled_by: str
    previous: tuple[PreviousWrap, ...] = ()
    """The wraps that stay until every member has verified `wrap`, newest first."""

    def list_wraps(self) -> list[ProviderRecord]:
        """Return a record for each wrap, in the order in which they are tried."""
        return [self, *(msgspec.structs.replace(self, **msgspec.structs.asdict(old)) for old in self.previous)]

    def succeeded_by(self, new: ProviderRecord) -> ProviderRecord:
        """Return `new` with this record's wrap, and the last wrap that every member has verified."""
        own = PreviousWrap(type=self.type, parameters=self.parameters, wrap=self.wrap)
        return msgspec.structs.replace(new, previous=(own, *self.previous[-1:]))

    def binding(self, cluster_id: str) -> Binding:
        """Return the cluster id and the provider's type and name, which the encrypted root key is bound to."""
        return Binding(cluster_id=cluster_id, name=self.name, type=self.type)


class ProviderList(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Every provider of a cluster, in the order in which they are tried."""

    providers: tuple[ProviderRecord, ...] = ()

    def find(self, name: str) -> ProviderRecord | None:
        """Return the provider with this name, or None."""
        return next((provider for provider in self.providers if provider.name == name), None)

    def with_added(self, record: ProviderRecord) -> ProviderList:
        """Return a copy with the provider added."""
        assert self.find(record.name) is None
        return ProviderList(tuple(sorted((*self.providers, record), key=lambda each: (each.priority, each.name))))

    def with_replaced(self, record: ProviderRecord) -> ProviderList:
        """Return a copy with this record instead of any of the same name."""
        return self.without(record.name).with_added(record)

    def without(self, name: str) -> ProviderList:
        """Return a copy without the provider."""
        return ProviderList(tuple(provider for provider in self.providers if provider.name != name))


def encode(providers: ProviderList) -> bytes:
    """Encode the list of auto-unseal providers for storage."""
    assert _well_formed(providers)
    return encode_after_format(providers)


def decode(value: bytes) -> ProviderList:
    """Decode the stored list of auto-unseal providers. Raise Corruption if this version cannot read it."""
    providers = decode_after_format(value, ProviderList, "the record of the unseal providers")
    if not _well_formed(providers):
        raise Corruption("the record of the unseal providers is damaged: restore it from a peer or a snapshot")
    return providers


def _well_formed(providers: ProviderList) -> bool:
    names = [provider.name for provider in providers.providers]
    return len(names) == len(set(names)) <= PROVIDERS_MAX and all(
        NAME_PATTERN.fullmatch(each.name) and 1 <= each.priority <= PRIORITY_MAX for each in providers.providers
    )
