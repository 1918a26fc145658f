"""The optional hooks of a plugin, as a typed record.

A plugin declares a hook by having an attribute of that name. Only `resolve_hooks` looks for these attributes, while the
node starts. The rest of the core uses the record, so mypy checks each name and call.
"""

from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from functools import partial
from typing import Any, cast

import msgspec

from holdfast.core.plugin.attention import RecordCheck
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.external_state import ExternalState
from holdfast.core.plugin.fields import Field
from holdfast.core.plugin.internal.accounts import Account
from holdfast.core.plugin.internal.contract import Engine, HandlerContext, StorageView
from holdfast.core.plugin.internal.creations import Creations
from holdfast.core.plugin.internal.inventory import NO_INVENTORY, Inventory
from holdfast.core.plugin.internal.layout import NO_LAYOUT, Layout
from holdfast.core.plugin.internal.merging import MergeRule
from holdfast.core.plugin.internal.probes import Probe
from holdfast.core.plugin.internal.restrictions import Restriction
from holdfast.core.plugin.internal.secret_facts import SecretFacts
from holdfast.core.plugin.leasing import ImportedLease, LeaseContext
from holdfast.core.plugin.periodic import Periodic, PeriodicContext
from holdfast.core.plugin.removals import UNSENT_OBLIGATIONS, Removals
from holdfast.core.plugin.usage import UsageReport
from holdfast.core.request import Login, NewLease
from holdfast.proto.errors import HoldfastError

type _Async[T] = Coroutine[Any, Any, T]
PeriodicStep = Callable[[PeriodicContext, StorageView], _Async[bool]]
type _RevokeMany = Callable[[Sequence[LeaseContext], StorageView], _Async[Mapping[str, HoldfastError | None]]]
_Options = Mapping[str, str]
_Metadata = Mapping[str, str]
type _UserId = Callable[[_Metadata, StorageView], _Async[str | None]]


class PeriodicTask(msgspec.Struct, frozen=True, kw_only=True):
    """The members of `periodic.Periodic`."""

    step: PeriodicStep
    local_step: PeriodicStep | None
    work_folders: Sequence[str] | None
    period_s: Callable[[], Any]
    """A function, because a plugin may change its period. The caller must check that it is a number."""


class Hooks(msgspec.Struct, frozen=True, kw_only=True):
    """What a plugin implements beyond `Engine`. Each field has the name of the plugin's attribute."""

    # See the protocols in `contract.py`.
    check_options: Callable[[_Options], None] | None = None
    check_change: Callable[[_Options, _Options], None] | None = None
    variant: Callable[[_Options], Engine] | None = None
    login_now: Callable[[_Metadata, StorageView], _Async[Login | None]] | None = None
    login_of_holder: Callable[[HandlerContext, _Metadata, StorageView], _Async[Login | None]] | None = None
    account_of_login: Callable[[_Metadata, StorageView], _Async[Account]] | None = None
    """See `accounts.py`. For a plugin with `login_user_id`, it is derived from that."""
    login_user_id: _UserId | None = None
    login_role: Callable[[HandlerContext, StorageView], _Async[str]] | None = None
    authorities: Callable[[StorageView], _Async[Sequence[str]]] | None = None

    # See `leasing.py`.
    renew: Callable[[LeaseContext, StorageView], _Async[NewLease | None]] | None = None
    revoke: Callable[[LeaseContext, StorageView], _Async[None]] | None = None
    revoke_many: _RevokeMany | None = None
    revokes_in_view: bool = False
    import_lease: Callable[[ImportedLease, StorageView], _Async[Mapping[str, Any]]] | None = None
    imported_lease_fields: Mapping[str, Field] = msgspec.field(default_factory=dict)

    # See `periodic.py`, `usage.py`, `diagnostics.py`, `restrictions.py` and `spellings.py`.
    periodic: PeriodicTask | None = None
    usage: UsageReport | None = None
    diagnose: Callable[[HandlerContext, StorageView], AsyncIterator[Finding]] | None = None
    restriction: Callable[[HandlerContext, StorageView], _Async[Restriction | None]] | None = None
    name_folders: Callable[[str], Sequence[str]] | None = None
    secret_facts: Callable[[StorageView, str], _Async[SecretFacts | None]] | None = None
    """Describes the secret of a name, or returns None. See `secret_facts.py`. For the KV engine only."""

    attention: Sequence[RecordCheck] = ()
    """See `attention.py`."""
    external_state: ExternalState = ExternalState()
    """See `external_state.py`."""
    inventory: Inventory = NO_INVENTORY
    """See `inventory.py`."""
    layout: Layout = NO_LAYOUT
    """See `layout.py`."""
    merge_rules: Sequence[MergeRule] = ()
    """See `merging.py`."""
    removals: Removals | None = None
    """See `removals.py`."""
    creations: Creations | None = None
    """See `creations.py`."""
    connection_probe: Probe | None = None
    """See `probes.py`."""
    deferrable_folder: str = ""
    """The storage folder whose new records a performance secondary may send to its primary later."""
    renew_login: Callable[[HandlerContext, Any], _Async[Login | None]] | None = None
    """Asks a binary plugin to renew the token with this entry. For the core's own `BinaryEngine` only."""


NO_HOOKS = Hooks()

_ABSENT: Any = object()


def resolve_hooks(engine: Engine) -> Hooks:
    """Return the hooks that a plugin has now. A starting node calls this many times for each plugin."""
    declared = {
        name: value for name in Hooks.__struct_fields__ if (value := getattr(engine, name, _ABSENT)) is not _ABSENT
    }
    if not _are_all(declared.get("attention"), RecordCheck):  # an earlier plugin may use the name for something else
        declared.pop("attention", None)
    if not _are_all(declared.get("merge_rules"), MergeRule):
        declared.pop("merge_rules", None)
    if not isinstance(declared.get("external_state"), ExternalState):
        declared.pop("external_state", None)
    if not isinstance(declared.get("inventory"), Inventory):
        declared.pop("inventory", None)
    if not isinstance(declared.get("creations"), Creations):
        declared.pop("creations", None)
    if not isinstance(declared.get("layout"), Layout):
        declared.pop("layout", None)
    if not isinstance(declared.get("removals"), Removals):
        declared.pop("removals", None)
    else:
        declared["merge_rules"] = (*declared.get("merge_rules", ()), UNSENT_OBLIGATIONS)
    if "login_user_id" in declared:
        declared["account_of_login"] = partial(_account_of_user, declared["login_user_id"])
    declared["revokes_in_view"] = declared.get("revokes_in_view") is True
    declared["periodic"] = _periodic_task(cast("Periodic", engine)) if callable(declared.get("periodic")) else None
    return Hooks(**declared)


def hooks_by_type(engines: Mapping[str, Engine]) -> Mapping[str, Hooks]:
    """Resolve the hooks of several plugins."""
    return {name: resolve_hooks(engine) for name, engine in engines.items()}


async def _account_of_user(login_user_id: _UserId, metadata: _Metadata, view: StorageView) -> Account:
    return Account(id=await login_user_id(metadata, view))


def _are_all(value: object, kind: type) -> bool:
    return isinstance(value, Sequence) and all(isinstance(item, kind) for item in value)


def _periodic_task(engine: Periodic) -> PeriodicTask:
    return PeriodicTask(
        step=engine.periodic,
        local_step=getattr(engine, "periodic_local", None),
        work_folders=getattr(engine, "work_folders", None),
        period_s=lambda: getattr(engine, "period_s", None),
    )
