"""The periodic task that renews managed certificates before they expire, and purges soft-deleted certificates."""

from datetime import datetime

import msgspec
import structlog

from holdfast.common.certificates.x509_reader import parse_certificate
from holdfast.common.clock import is_ahead
from holdfast.core.plugin import Operation, StorageView
from holdfast.core.plugin.helpers.crypto.hsm import Hsm, label_of, mark_for_destruction
from holdfast.core.plugin.helpers.crypto.signing_context import SigningContext
from holdfast.core.plugin.helpers.hour_index import correct_entry, due_entries, review_entries
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.engines.pki import effects
from holdfast.engines.pki.encoding import serial_key
from holdfast.engines.pki.managed import hsm_keys, store
from holdfast.engines.pki.managed.derived_policy import with_renewal_policy
from holdfast.engines.pki.managed.model import RETRY_DELAY, ManagedCertificate
from holdfast.engines.pki.managed.policy_issuance import issue_version, new_key
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unavailable, Unimplemented

log = structlog.stdlib.get_logger(__name__)


async def run_renewal_step(hsm: Hsm, planned: dict[str, bytes], context: PeriodicContext, view: StorageView) -> bool:
    """Renew or purge one certificate that is due, and return whether there was one.

    Handling one certificate per transaction keeps write conflicts rare. `hsm_keys.renew_version` describes `planned`.
    """

    async def handle(entry: str, name: str) -> bool:
        managed = await store.find(view, name)
        due = _due(managed, context.now)
        if correct_entry(view, entry, due):
            return True
        if managed is None or due is None or due > context.now:
            return False
        if managed.purged is not None:
            if context.purge_time is None or due > context.purge_time:
                return False
            await store.remove(view, name, managed)
            context.audit(effects.PURGE, {"name": name})
        elif await context.rotation_hold(f"managed/certificates/{name}"):
            return False
        elif not await store.move_versions(view, name, managed):
            await _renew(hsm, planned, context, view, name, managed)
        return True

    async def find_due(name: str) -> datetime | None:
        return _due(await store.find(view, name), context.now)

    async for entry, name in due_entries(view, store.DUE, context.now):
        if await context.attempt(f"managed/certificates/{name}", handle, entry, name):
            return True
    return await review_entries(context, view, store.DUE, find_due)


def _due(managed: ManagedCertificate | None, now: datetime) -> datetime | None:
    """Return when to renew or purge a certificate. A renewal does not wait for a time that a fast clock has set."""
    if managed is None or managed.due is None:
        return None
    if managed.purged is not None:
        return managed.due
    if managed.again_at is not None:
        return now if is_ahead(managed.again_at.timestamp(), (now + RETRY_DELAY).timestamp()) else managed.due
    return now if _is_from_future(managed, now) else managed.due


def _is_from_future(managed: ManagedCertificate, now: datetime) -> bool:
    return managed.current.is_issued and is_ahead(managed.current.created.timestamp(), now.timestamp())


async def _renew(
    hsm: Hsm,
    planned: dict[str, bytes],
    context: PeriodicContext,
    view: StorageView,
    name: str,
    before: ManagedCertificate,
) -> None:
    ctx = SigningContext(
        operation=Operation.UPDATE,
        path="",
        fields={"name": name},
        data={},
        now=context.now,
        random_bytes=context.random_bytes,
        options=context.options,
        compute=context.compute,
        generate=context.generate,
        hsm=hsm,
    )
    current = before.current
    policy = before.policy
    private = b""
    try:
        managed = with_renewal_policy(before)
        exportable = False
        if policy.hsm:
            version = await hsm_keys.renew_version(hsm, planned, ctx, view, managed, current.tags)
            if version is None:
                return
        else:
            reused = await store.key_of(view, before, before.latest) if before.reuses_key else None
            private, exportable = reused or await new_key(ctx, policy), reused is None or current.exportable
            version = await issue_version(ctx, view, managed, private, current.tags)
        if version.not_after <= current.not_after and not (current.is_adopted or _is_from_future(before, context.now)):
            # Nobody receives this certificate, so hourly retries must not fill the mount with them.
            view.delete(f"certs/{serial_key(parse_certificate(version.certificate).serial_number)}")
            if version.hsm and version.hsm not in before.hsm_keys:
                mark_for_destruction(view, f"{label_of(before.id)}:{version.hsm.hex()}")
            raise FailedPrecondition(
                "a renewed certificate would not expire later than the current one: renew the issuer, or allow a"
                " longer lifetime in the policy and its role"
            )
        managed = managed.with_version(msgspec.structs.replace(version, exportable=exportable))
    except (InvalidArgument, FailedPrecondition, Unavailable, Unimplemented) as error:
        log.warning("certificate_renewal_failed", problem=error.reason)
        failed = msgspec.structs.replace(before, failed=error.message, again_at=context.now + RETRY_DELAY)
        await store.save(view, name, before, failed)
        return
    if private:
        store.save_key(view, managed, managed.latest, private, policy.key_type)
    await store.save(view, name, before, managed)
    context.audit(effects.RENEW, {"name": name})
    if before.role:
        context.audit(effects.ISSUE, {"role": before.role})
