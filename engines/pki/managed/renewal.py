"""The periodic task that renews managed certificates before they expire, and purges soft-deleted certificates."""

from __future__ import annotations

import msgspec
import structlog

from holdfast.core.plugin import HandlerContext, Operation, StorageView
from holdfast.core.plugin.bad_records import isolated
from holdfast.core.plugin.helpers.crypto.hsm import Hsm
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.engines.pki import effects
from holdfast.engines.pki.managed import hsm_keys, store
from holdfast.engines.pki.managed.model import RETRY_DELAY, ManagedCertificate
from holdfast.engines.pki.managed.policy_issuance import issue_version, new_key
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unavailable, Unimplemented

log = structlog.stdlib.get_logger(__name__)


async def run_renewal_step(hsm: Hsm, planned: dict[str, bytes], context: PeriodicContext, view: StorageView) -> bool:
    """Renew or purge one certificate that is due, and return whether there was one.

    Handling one certificate per transaction keeps write conflicts rare. `hsm_keys.renew_version` describes `planned`.
    """
    hours = sorted(int(hour.rstrip("/")) for hour in await view.list(store.DUE, limit=10_000))
    for hour in (hour for hour in hours if hour <= store.hour_of(context.now)):
        async for name in scan(view, f"{store.DUE}/{hour}"):
            async with isolated(view):
                managed = await store.find(view, name)
                if managed is None or managed.due is None or managed.due > context.now:
                    continue
                if managed.purged is not None:
                    store.remove(view, name, managed)
                    context.audit(effects.PURGE, {"name": name})
                else:
                    await _renew(hsm, planned, context, view, name, managed)
                return True
    return False


async def _renew(
    hsm: Hsm,
    planned: dict[str, bytes],
    context: PeriodicContext,
    view: StorageView,
    name: str,
    before: ManagedCertificate,
) -> None:
    ctx = HandlerContext(
        operation=Operation.UPDATE,
        path="",
        fields={"name": name},
        data={},
        now=context.now,
        random_bytes=context.random_bytes,
        options=context.options,
        compute=context.compute,
    )
    current, policy = before.versions[before.latest], before.policy
    private = b""
    try:
        exportable = False
        if policy.hsm:
            version = await hsm_keys.renew_version(hsm, planned, ctx, view, before, current.tags)
            if version is None:
                return
        else:
            reused = await store.key_of(view, before, before.latest) if policy.reuse_key else None
            private, exportable = reused or await new_key(ctx, policy), reused is None or current.exportable
            version = await issue_version(ctx, view, before, private, current.tags)
        if version.not_after <= current.not_after:
            raise FailedPrecondition(
                "a renewed certificate would not expire later than the current one: renew the issuer"
            )
        managed = before.with_version(msgspec.structs.replace(version, exportable=exportable))
    except (InvalidArgument, FailedPrecondition, Unavailable, Unimplemented) as error:
        log.warning("certificate_renewal_failed", problem=error.reason)
        failed = msgspec.structs.replace(before, failed=error.message, again_at=context.now + RETRY_DELAY)
        store.save(view, name, before, failed)
        return
    if private:
        store.save_key(view, managed, managed.latest, private, policy.key_type)
    store.save(view, name, before, managed)
    context.audit(effects.RENEW, {"name": name})
    if before.role:
        context.audit(effects.ISSUE, {"role": before.role})
