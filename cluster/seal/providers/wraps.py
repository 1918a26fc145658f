"""The providers' wraps of the root key: adding, removing, unwrapping and renewing them.

Stored records are changed on the leader. Providers are called with the local node's credentials. All methods are called
from the event loop thread.

Adding a provider runs on the leader. It validates the parameters, has the provider wrap and unwrap a key, compares the
result, and verifies that the root key decrypts the keyring record at the revision that the batch then requires. A
failure leaves nothing behind.

A root key rotation must renew every wrap in the same batch. `ProviderWraps.renewed` returns the puts, and the
precondition that the set of providers is unchanged, even if it is empty. Each wrap gets a new wrapping key from its
provider, because a wrapping key stored under the old root key would reveal the new root key to anyone who knew the old
one. An unavailable provider therefore blocks the rotation, and the error names it: remove it, or wait. A plain rekey
and a keyring rotation change neither the root key nor the wraps.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple, Never

import msgspec

from holdfast.cluster.raft.consensus import Conflicted, Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.providers import baselines, envelope, records
from holdfast.cluster.seal.providers.catalogue import TYPES
from holdfast.cluster.seal.providers.contract import (
    NAME_PATTERN,
    NAME_RULE,
    PROBE,
    Binding,
    Health,
    ProviderError,
    ProviderType,
)
from holdfast.cluster.seal.providers.credentials import Credentials
from holdfast.cluster.seal.providers.declarations import differs_only_in_location, list_routes
from holdfast.cluster.seal.providers.processes import ProviderProcesses
from holdfast.cluster.seal.providers.records import (
    PRIORITY_MAX,
    PROVIDERS_KEY,
    PROVIDERS_MAX,
    ProviderList,
    ProviderRecord,
)
from holdfast.cluster.seal.providers.requests import OUTDATED, ProviderCalls, ProviderOperation, ProviderRequest
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.cluster.seal.seal import SEAL_TYPE, SealManager
from holdfast.common.seal_declaration import SealDeclaration
from holdfast.proto.errors import (
    AlreadyExists,
    Conflict,
    Corruption,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
)
from holdfast.storage.batch import Batch, Precondition, Put, Record
from holdfast.storage.keyring import KEY_BYTES, Keyring
from holdfast.storage.redacted import Redacted


class Spec(msgspec.Struct, frozen=True, kw_only=True):
    """The definition of a provider to add."""

    name: str
    type: str
    priority: int
    parameters: Mapping[str, str]


class ProviderView(NamedTuple):
    """The stored providers. A change that was decided on a view conflicts if they have changed since."""

    providers: ProviderList
    revision: int

    def require(self, name: str) -> ProviderRecord:
        """Return a provider. Raises NotFound."""
        record = self.providers.find(name)
        if record is None:
            raise NotFound("there is no such seal provider: `holdfast operator seal-provider list` shows them")
        return record


class Renewal(Redacted, frozen=True):
    """The writes and preconditions to include in the batch that replaces the root key."""

    puts: tuple[Put, ...]
    preconditions: tuple[Precondition, ...]


class ProviderWraps:
    """Manages the copies of the root key that the auto-unseal providers encrypt (their wraps).

    `credentials` returns this node's node.yaml entry for a provider name, or None. `declarations` are that file's keys.
    """

    def __init__(
        self,
        seal: SealManager,
        consensus: Consensus,
        *,
        node_id: str,
        credentials: Callable[[str], Credentials | None],
        runtime: Runtime,
        calls: ProviderCalls | None = None,
        declarations: Mapping[str, SealDeclaration] | None = None,
    ) -> None:
        self.declarations = declarations or {}
        self._seal = seal
        self._consensus = consensus
        self._node_id = node_id
        self._credentials = credentials
        self._runtime = runtime
        self._calls = calls or ProviderProcesses()

    async def read(self) -> ProviderView:
        """Return the providers in the local state, in order to change them. Raises Corruption."""
        record = await self._consensus.get(PROVIDERS_KEY)
        if record is None:
            return ProviderView(ProviderList(), 0)
        return ProviderView(records.decode(record.value), record.revision)

    async def stored(self) -> ProviderList:
        """Return the providers in the local state, in the order in which they are tried. Raises Corruption."""
        return (await self.read()).providers

    async def add(self, spec: Spec, *, timeout_s: float) -> ProviderRecord:
        """Wrap the root key with a provider, verify that it unwraps, and store the wrap. Needs an unsealed leader.

        Raises InvalidArgument; AlreadyExists; FailedPrecondition if the provider fails (details["health"]) or
        PROVIDERS_MAX is reached; Conflict if keys or providers changed concurrently; Sealed; or an error of `propose`.
        """
        _checked(spec)
        view = await self.read()
        if view.providers.find(spec.name) is not None:
            raise AlreadyExists(f"a provider named {spec.name} already exists: remove it first, or choose another name")
        return await self.enrol(view, spec, baselines.UNKNOWN, timeout_s=timeout_s)

    async def enrol(self, view: ProviderView, spec: Spec, baseline: str, *, timeout_s: float) -> ProviderRecord:
        """Like `add`, but an existing provider gets the new wrap and retains its old one. baseline: see `baselines`."""
        parameters = _checked(spec)
        providers = view.providers
        old = providers.find(spec.name)
        if old is None and len(providers.providers) >= PROVIDERS_MAX:
            raise FailedPrecondition(f"the maximum of {PROVIDERS_MAX} providers is reached: remove one first")
        binding = Binding(cluster_id=self._cluster_id, name=spec.name, type=spec.type)
        _ = self._seal.barrier  # raises Sealed before the provider is called
        try:
            wrapping_key, sealed_key = await self._sealed_key(parameters, binding)
        except ProviderError as error:
            raise _rejected(spec.name, error) from None
        keyring = await self._keyring()
        wrap = self._seal.with_root_key(
            lambda root_key: _verified_wrap(
                root_key, keyring, wrapping_key, sealed_key, binding, self._runtime.random_bytes
            )
        )
        record = self._make_record(spec, parameters, wrap)
        if old is not None:
            record = old.succeeded_by(record)
        puts = (_put(providers.with_replaced(record)), *await baselines.prepare(self._consensus, spec.name, baseline))
        await self._commit(view, puts, Precondition(KEYRING_KEY, keyring.revision), timeout_s=timeout_s)
        return record

    async def drop_previous(self, view: ProviderView, record: ProviderRecord, *, timeout_s: float) -> None:
        """Delete a provider's previous wraps. Raises Conflict, or an error of `propose`."""
        providers = view.providers.with_replaced(msgspec.structs.replace(record, previous=()))
        await self._commit(view, (_put(providers),), timeout_s=timeout_s)

    async def set_baseline(self, view: ProviderView, name: str, digest: str | None, *, timeout_s: float) -> None:
        """Record what the members declare, and change no provider. Raises Conflict, or an error of `propose`."""
        await self._commit(view, await baselines.prepare(self._consensus, name, digest), timeout_s=timeout_s)

    async def wrap_first_key(self, specs: Sequence[Spec], cluster_id: str, root_key: bytes) -> Put:
        """Return the providers' record for the batch that initializes a cluster.

        Raises InvalidArgument, or FailedPrecondition if a provider fails.
        """
        providers = ProviderList()
        for spec in specs[:PROVIDERS_MAX]:
            parameters = _checked(spec)
            binding = Binding(cluster_id=cluster_id, name=spec.name, type=spec.type)
            try:
                wrapping_key, sealed_key = await self._sealed_key(parameters, binding)
            except ProviderError as error:
                raise _rejected(spec.name, error) from None
            wrap = envelope.seal(root_key, wrapping_key, sealed_key, binding, self._runtime.random_bytes)
            providers = providers.with_added(self._make_record(spec, parameters, wrap))
        return _put(providers)

    def _make_record(self, spec: Spec, parameters: dict[str, str], wrap: bytes) -> ProviderRecord:
        return ProviderRecord(
            name=spec.name,
            type=spec.type,
            priority=spec.priority,
            parameters=parameters,
            wrap=wrap,
            enrolled_ms=self._runtime.now_ms(),
            enrolled_by=self._node_id,
        )

    async def remove(self, name: str, *, timeout_s: float) -> None:
        """Remove an auto-unseal provider and its encrypted copy of the root key. Leader only.

        Raises InvalidArgument for the Shamir seal, NotFound, Conflict, or an error of `propose`.
        """
        if name == SEAL_TYPE:
            raise _shamir_is_built_in()
        view = await self.read()
        view.require(name)
        puts = (_put(view.providers.without(name)), *await baselines.prepare(self._consensus, name, baselines.UNKNOWN))
        await self._commit(view, puts, timeout_s=timeout_s)

    async def recover(self, record: ProviderRecord) -> bytes:
        """Decrypt the root key with an auto-unseal provider, without verifying it against the keyring.

        Its previous wraps are tried too. Raises the ProviderError of the newest one.
        """
        failures = []
        for candidate in record.list_wraps():
            try:
                wrapping_key, binding = await self._wrapping_key(candidate)
                return envelope.unseal(candidate.wrap, wrapping_key, binding)
            except ProviderError as error:
                failures.append((error.health, error.message))  # the error's frames may hold a key
        raise ProviderError(*failures[0])

    async def check(self, record: ProviderRecord) -> None:
        """Verify that an auto-unseal provider decrypts its newest wrap, and that the root key in it decrypts the
        keyring.

        Raises ProviderError; Sealed if the node was sealed meanwhile and must not see the root key; or Corruption if
        the keyring is missing.
        """
        wrapping_key, binding = await self._wrapping_key(record)
        keyring = await self._keyring()
        _ = self._seal.barrier
        if not _opens(envelope.unseal(record.wrap, wrapping_key, binding), keyring):
            raise ProviderError(
                Health.WRONG_KEY,
                "the provider's record holds a root key that is not this cluster's: remove the provider and"
                " add it again",
            )

    async def is_outdated(self, record: ProviderRecord) -> bool:
        """Return whether a new wrap would use a newer version of the provider's key. Raises ProviderError."""
        if record.type not in TYPES or not TYPES[record.type].versioned:
            return False
        binding = record.binding(self._cluster_id)
        if (
            await self._call("compare_version", envelope.sealed_key(record.wrap), record.parameters, binding)
            != OUTDATED
        ):
            return False
        # A service that does not report versions makes every wrap look outdated, even a new one.
        probe = await self._call("wrap", PROBE, record.parameters, binding)
        return await self._call("compare_version", probe, record.parameters, binding) != OUTDATED

    async def renewed(self, root_key: bytes) -> Renewal:
        """Wrap a new root key with every provider, for the batch that rotates the root key. Leader only.

        Each provider gets a new intermediate key (see `envelope`), so the keys that protected the old root key do not
        decrypt the new one. If a provider fails, raise FailedPrecondition with its name. It could not unseal the
        cluster after the rotation, so the operator must remove it first.
        """
        providers, revision = await self.read()
        checks = (Precondition(PROVIDERS_KEY, revision),)
        if not providers.providers:
            return Renewal((), checks)
        require_renewable(providers)
        renewed = []
        for record in providers.providers:
            binding = record.binding(self._cluster_id)
            try:
                wrapping_key, sealed_key = await self._sealed_key(record.parameters, binding)
            except ProviderError as error:
                raise _rejected(record.name, error, self._advise_on_location(record)) from None
            wrap = envelope.seal(root_key, wrapping_key, sealed_key, binding, self._runtime.random_bytes)
            renewed.append(msgspec.structs.replace(record, wrap=wrap))
        return Renewal((_put(ProviderList(tuple(renewed))),), checks)

    def _advise_on_location(self, record: ProviderRecord) -> str:
        declaration = self.declarations.get(record.name)
        if declaration is None or not differs_only_in_location(declaration, record):
            return ""
        return (
            ". A rotation uses the key's stored location, but the leader's file names another: run `holdfast operator"
            f" seal-provider apply {record.name}` to store that one, then retry"
        )

    def keep(self, providers: ProviderList) -> None:
        """Discard the state of providers that are neither stored nor declared."""
        self._calls.keep([*self.declarations, *(record.name for record in providers.providers)])

    @property
    def _cluster_id(self) -> str:
        return self._seal.status().cluster_id

    async def _keyring(self) -> Record:
        record = await self._consensus.get(KEYRING_KEY)
        if record is None:
            raise Corruption("the keyring is missing from this node's state: restore the node from its peers")
        return record

    async def _commit(self, view: ProviderView, puts: tuple[Put, ...], *more: Precondition, timeout_s: float) -> None:
        batch = Batch(puts=puts, preconditions=(Precondition(PROVIDERS_KEY, view.revision), *more))
        if isinstance(await self._consensus.propose(batch, timeout_s=timeout_s), Conflicted):
            raise Conflict(
                "the cluster's keys or providers were changed concurrently: list the providers and try again"
            )

    async def _sealed_key(self, parameters: Mapping[str, str], binding: Binding) -> tuple[bytes, bytes]:
        """Return a new random key for encrypting the root key, and that key as the provider encrypted it.

        Verifies that the provider can decrypt it again. Raises ProviderError.
        """
        wrapping_key = self._runtime.random_bytes(KEY_BYTES)
        sealed_key = await self._call("wrap", wrapping_key, parameters, binding)
        if not 0 < len(sealed_key) <= envelope.SEALED_BYTES_MAX:
            raise ProviderError(
                Health.FAILED, "the provider returned a wrapped key that is empty or too large to store"
            )
        opened = await self._call("unwrap", sealed_key, parameters, binding)
        if not envelope.same(opened, wrapping_key):
            raise ProviderError(Health.WRONG_KEY, "the provider unwrapped a different key than it wrapped")
        return wrapping_key, sealed_key

    async def _wrapping_key(self, record: ProviderRecord) -> tuple[bytes, Binding]:
        binding = record.binding(self._cluster_id)
        sealed_key = envelope.sealed_key(record.wrap)
        failures = []
        for parameters in list_routes(self.declarations.get(record.name), record):
            try:
                return await self._call("unwrap", sealed_key, parameters, binding), binding
            except ProviderError as error:
                failures.append((error.health, error.message))
        raise ProviderError(*failures[0])

    async def _call(
        self, operation: ProviderOperation, data: bytes, parameters: Mapping[str, str], binding: Binding
    ) -> bytes:
        kind = TYPES.get(binding.type)
        if kind is None:
            raise ProviderError(
                Health.MISCONFIGURED, "this version does not support the provider's type; run a newer version"
            )
        order = ProviderRequest(
            name=binding.name,
            type=binding.type,
            parameters=dict(parameters),
            credentials=self._credentials_of(binding.name, kind),
            operation=operation,
            data=data,
            binding=binding,
        )
        return await self._calls.run(order)

    def _credentials_of(self, name: str, kind: ProviderType[Any]) -> Credentials:
        credentials = self._credentials(name)
        if credentials is None:
            raise ProviderError(
                Health.NOT_CONFIGURED, f"node {self._node_id} has no entry seal.providers.{name} in its node.yaml"
            )
        matches = isinstance(credentials, kind.credentials)
        if not matches:
            raise ProviderError(
                Health.MISCONFIGURED,
                f"seal.providers.{name} in node.yaml of {self._node_id} is not of type {kind.name}",
            )
        return credentials

    def __reduce__(self) -> Never:
        raise TypeError("an object that holds keys is never copied or serialised")


def require_renewable(providers: ProviderList) -> None:
    """Raise FailedPrecondition if a provider has a previous wrap, which cannot be renewed for a new root key."""
    for record in providers.providers:
        if record.previous:
            raise FailedPrecondition(
                f"nothing was changed, because not every member has verified the new key of provider {record.name}:"
                f" wait for that, or run `holdfast operator seal-provider finish {record.name}`"
            )


def _put(providers: ProviderList) -> Put:
    return Put(PROVIDERS_KEY, records.encode(providers))


def _checked(spec: Spec) -> dict[str, str]:
    if spec.name == SEAL_TYPE:
        raise _shamir_is_built_in()
    if not NAME_PATTERN.fullmatch(spec.name):
        raise InvalidArgument(f"a provider's name must consist of {NAME_RULE}", field="name")
    kind = TYPES.get(spec.type)
    if kind is None:
        raise InvalidArgument(f"the type must be one of {', '.join(TYPES)}", field="type")
    if not 1 <= spec.priority <= PRIORITY_MAX:
        raise InvalidArgument(f"the priority must be from 1 (tried first) to {PRIORITY_MAX}", field="priority")
    return kind.checked(spec.parameters)


def _shamir_is_built_in() -> InvalidArgument:
    return InvalidArgument(
        "the Shamir seal is built in and cannot be added or removed; its shares always unseal", field="name"
    )


def _rejected(name: str, error: ProviderError, advice: str = "") -> FailedPrecondition:
    return FailedPrecondition(
        f"nothing was changed, because provider {name} failed its test ({error.health.value}): {error.message}{advice}",
        details={"health": error.health.value},
    )


def _opens(root_key: bytes, keyring: Record) -> bool:
    try:
        Keyring.unwrap(keyring.value, root_key).close()
    except Corruption:
        return False
    return True


def _verified_wrap(
    root_key: bytes,
    keyring: Record,
    wrapping_key: bytes,
    sealed_key: bytes,
    binding: Binding,
    random_bytes: Callable[[int], bytes],
) -> bytes:
    if not _opens(root_key, keyring):
        raise Conflict("the cluster's root key is being replaced: try again")
    wrap = envelope.seal(root_key, wrapping_key, sealed_key, binding, random_bytes)
    assert envelope.same(envelope.unseal(wrap, wrapping_key, binding), root_key)
    return wrap
