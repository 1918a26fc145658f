"""The tidy operation, which removes expired certificates and issuers, revocation entries and unused ACME accounts.

A request or auto-tidy starts the operation. It then runs in the background, one page at a time.
"""

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

import msgspec

from holdfast.common.clock import is_ahead
from holdfast.core.plugin import Boolean, Field, HandlerContext, Response, StorageView
from holdfast.core.plugin.declared import parameters, response, updated
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.walking import walk
from holdfast.engines.pki import effects, records
from holdfast.engines.pki.acme import accounts
from holdfast.engines.pki.issuers import issuer_endpoints
from holdfast.engines.pki.records import AutoTidy, Certificate, Record
from holdfast.engines.pki.revocation import ledger
from holdfast.proto.errors import InvalidArgument

PAGE = 200
"""The number of certificates that one step examines."""

_ONLY_AUTOMATIC = (
    *("enabled", "interval_duration", "min_startup_backoff_duration", "max_startup_backoff_duration"),
    *("maintain_stored_certificate_counts", "publish_stored_certificate_count_metrics"),
)
AUTO_TIDY_FIELDS: Mapping[str, Field] = {
    **parameters(AutoTidy),
    "tidy_revocation_list": Boolean("Has no effect here: set tidy_revoked_certs."),
}
TIDY_FIELDS: Mapping[str, Field] = {
    **{name: field for name, field in parameters(AutoTidy, replaces=True).items() if name not in _ONLY_AUTOMATIC},
    "tidy_revocation_list": Boolean("The former name of tidy_revoked_certs.", deprecated="tidy_revoked_certs"),
}
_ACCEPTED = 202

_ISSUERS_RETAINED = "tidy_expired_issuers has an effect only in Vault mode: delete expired issuers at issuer/<name>"
"""Otherwise an existing grant on `tidy` would allow deleting issuers."""

# Vault's clients read the following fields. They describe work that Holdfast does not do.
_UNUSED_STATUS: Mapping[str, Any] = {
    "acme_account_revoked_count": 0,
    "acme_orders_deleted_count": 0,
    "cert_metadata_deleted_count": 0,
    "cmpv2_nonce_deleted_count": 0,
    "cross_revoked_cert_deleted_count": 0,
    "current_cert_store_count": None,
    "current_revoked_cert_count": None,
    "error": None,
    "message": None,
    "missing_issuer_cert_count": 0,
    "revocation_queue_deleted_count": 0,
}


class TidyOperation(Record, frozen=True, kw_only=True):
    """The parameters and progress of the latest tidy operation.

    left: the remaining stages (keys of _STAGES), starting with the current stage.
    started, finished: Unix times. finished is 0 while the operation is running.
    after: the last record that the current stage examined.
    """

    left: tuple[str, ...]
    certificates: bool
    revoked: bool
    safety_s: int
    started: int
    finished: int = 0
    after: str = ""
    removed: int = 0
    unlisted: int = 0
    accounts: bool = False
    account_safety_s: int = 0
    accounts_removed: int = 0
    accounts_examined: int = 0
    requested: AutoTidy = AutoTidy()
    """All parameters, including those without an attribute above."""


async def begin(ctx: HandlerContext, view: StorageView) -> Response:
    """Start a tidy operation, unless one is running."""
    data, latest = ctx.data, await records.find(view, "tidy", TidyOperation)
    if latest is not None and not latest.finished:
        return Response(warnings=("a tidy operation is already running: see tidy-status",), status=_ACCEPTED)
    revoked = data["tidy_revoked_certs"] or data["tidy_revocation_list"]
    requested = updated(AutoTidy, {**data, "tidy_revoked_certs": bool(revoked)})
    warnings = _check_issuer_settings(requested, vault_mode=ctx.vault_mode)
    started = _new_operation(requested, ctx.now, vault_mode=ctx.vault_mode)
    if started.left:
        records.save(view, "tidy", started)
        outcome = "the tidy operation has started in the background: see tidy-status"
    else:
        outcome = "nothing to do: set tidy_cert_store, tidy_revoked_certs, tidy_expired_issuers or tidy_acme to true"
    return Response(warnings=(outcome, *warnings), status=_ACCEPTED)


def _check_issuer_settings(settings: AutoTidy, *, vault_mode: bool) -> tuple[str, ...]:
    """Return the warnings about tidying issuers. Raises InvalidArgument."""
    if not settings.tidy_expired_issuers:
        return ()
    if not vault_mode:
        return (_ISSUERS_RETAINED,)
    if settings.issuer_safety_buffer < 1:
        raise InvalidArgument("issuer_safety_buffer must be greater than zero", field="issuer_safety_buffer")
    return ()


async def cancel(ctx: HandlerContext, view: StorageView) -> Response:
    """Cancel the running tidy operation."""
    latest = await records.find(view, "tidy", TidyOperation)
    if latest is None or latest.finished:
        return Response(warnings=("no tidy operation is running",))
    records.save(view, "tidy", msgspec.structs.replace(latest, finished=int(ctx.now.timestamp())))
    return await status(ctx, view)


async def status(ctx: HandlerContext, view: StorageView) -> Response:
    """Return the progress of the latest tidy operation."""
    latest = await records.find(view, "tidy", TidyOperation)
    if latest is None:
        data = dict.fromkeys(_operation_to_response(_new_operation(AutoTidy(), ctx.now, vault_mode=ctx.vault_mode)))
        data["state"] = "Inactive"
    else:
        data = _operation_to_response(latest)
    if ctx.vault_api:
        if latest is None:
            del data["revocation_queue_safety_buffer"]
        # Until an operation has finished, Vault has the time at which it loaded the mount.
        data["last_auto_tidy_finished"] = data["last_auto_tidy_finished"] or rfc3339(ctx.now)
    return Response(data=data | {"internal_backend_uuid": ctx.mount_uuid})


def _operation_to_response(operation: TidyOperation) -> dict[str, Any]:
    return {
        **{name: value for name, value in response(operation.requested).items() if name not in _ONLY_AUTOMATIC},
        "state": "Running" if not operation.finished else "Cancelled" if operation.left else "Finished",
        "tidy_cert_store": operation.certificates,
        "tidy_revoked_certs": operation.revoked,
        "safety_buffer": operation.safety_s,
        "time_started": _time(operation.started),
        "time_finished": _time(operation.finished),
        "last_auto_tidy_finished": _time(operation.finished),  # as in Vault, a manual operation also counts
        "cert_store_deleted_count": operation.removed,
        "revoked_cert_deleted_count": operation.unlisted,
        "tidy_acme": operation.accounts,
        "acme_account_safety_buffer": operation.account_safety_s,
        "acme_account_deleted_count": operation.accounts_removed,
        "total_acme_account_count": operation.accounts_examined,
        **_UNUSED_STATUS,
    }


async def read_auto_tidy(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Return the auto-tidy configuration."""
    return Response(data=response((await records.load_settings(view)).tidy))


async def write_auto_tidy(ctx: HandlerContext, view: StorageView) -> Response:
    """Update the auto-tidy configuration."""
    settings = await records.load_settings(view)
    changed = msgspec.structs.replace(settings, tidy=updated(settings.tidy, ctx.data))
    warnings = _check_issuer_settings(changed.tidy, vault_mode=ctx.vault_mode)
    records.save(view, "settings", changed)
    return Response(data=response(changed.tidy), warnings=warnings)


async def run_tidy_step(context: PeriodicContext, view: StorageView) -> bool:
    """Run one step of the tidy operation, starting auto-tidy if it is due. Return whether work remains."""
    latest, automatic = await records.find(view, "tidy", TidyOperation), (await records.load_settings(view)).tidy
    if latest is None or latest.finished:
        started = latest.started if latest else 0
        due = 0 if is_ahead(started, context.now.timestamp()) else started + automatic.interval_s
        new_operation = _new_operation(automatic, context.now, vault_mode=context.vault_mode)
        is_due = context.purge_time is not None and context.purge_time.timestamp() >= due
        if not (automatic.enabled and new_operation.left and is_due):
            return False
        latest = new_operation
    purge_time = context.purge_time if latest.requested.enabled else context.now  # only auto-tidy sets `enabled`
    if purge_time is None:
        return False
    changed = await _STAGES[latest.left[0]](latest, context, view, int(purge_time.timestamp()))
    if not changed.after:  # the stage is complete
        changed = msgspec.structs.replace(changed, left=changed.left[1:])
    if not changed.left:
        changed = msgspec.structs.replace(changed, finished=int(context.now.timestamp()))
    records.save(view, "tidy", changed)
    return not changed.finished


async def _certificates(
    tidying: TidyOperation, context: PeriodicContext, view: StorageView, purge_s: int
) -> TidyOperation:
    before = purge_s - tidying.safety_s
    names = await view.list("certs", after=tidying.after, limit=PAGE)
    removed = 0
    for name in names:
        record = await context.attempt(f"certs/{name}", records.find, view, f"certs/{name}", Certificate)
        if record is None or record.expires >= before:
            continue
        if tidying.revoked or not record.revoked:  # OCSP needs the record for as long as the CRL lists it
            view.delete(f"certs/{name}")
            removed += 1
    after = names[-1] if len(names) >= PAGE else ""
    return msgspec.structs.replace(tidying, removed=tidying.removed + removed, after=after)


async def _revocations(
    tidying: TidyOperation, context: PeriodicContext, view: StorageView, purge_s: int
) -> TidyOperation:
    before = purge_s - tidying.safety_s
    (path,) = await walk(view, "taken", after=tidying.after, limit=1) or ("",)
    if not path:
        return msgspec.structs.replace(tidying, after="")
    now_s = int(context.now.timestamp())
    unlisted = await context.attempt(f"taken/{path}", ledger.unlist_expired, view, path, before, now_s) or 0
    return msgspec.structs.replace(tidying, unlisted=tidying.unlisted + unlisted, after=path)


async def _accounts(tidying: TidyOperation, context: PeriodicContext, view: StorageView, purge_s: int) -> TidyOperation:
    safety_s = tidying.account_safety_s + max(0, tidying.started - purge_s)
    after, examined, removed = await accounts.tidy(view, tidying.after, tidying.started, safety_s, context.attempt)
    return msgspec.structs.replace(
        tidying,
        after=after,
        accounts_removed=tidying.accounts_removed + removed,
        accounts_examined=tidying.accounts_examined + examined,
    )


async def _issuers(tidying: TidyOperation, context: PeriodicContext, view: StorageView, purge_s: int) -> TidyOperation:
    before = purge_s - tidying.requested.issuer_safety_buffer
    for issuer_id in await issuer_endpoints.remove_expired(view, before, context):
        context.audit(effects.DELETE_ISSUER, {"issuer": issuer_id})
    return tidying


_STAGES = {"certificates": _certificates, "revocations": _revocations, "accounts": _accounts, "issuers": _issuers}


def _new_operation(what: AutoTidy, now: datetime, *, vault_mode: bool) -> TidyOperation:
    wanted = {"certificates": what.certificates, "revocations": what.revoked, "accounts": what.accounts}
    wanted["issuers"] = vault_mode and what.tidy_expired_issuers and what.issuer_safety_buffer > 0
    return TidyOperation(
        left=tuple(stage for stage, on in wanted.items() if on),
        certificates=what.certificates,
        revoked=what.revoked,
        safety_s=what.safety_s,
        started=int(now.timestamp()),
        accounts=what.accounts,
        account_safety_s=what.account_safety_s,
        requested=what,
    )


def _time(unix_s: int) -> str | None:
    return rfc3339(datetime.fromtimestamp(unix_s, UTC)) if unix_s else None
