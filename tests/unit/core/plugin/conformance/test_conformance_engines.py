"""The built-in engines conform to the plug-in contract."""

import asyncio
import contextlib
import dataclasses
from collections.abc import Callable
from typing import Any

import msgspec
import pytest
from support.node.declared import NAMESPACES, Recorder, mounted, product
from support.samples import core as core_samples
from support.samples import engines as samples
from support.samples.aws import AWS
from support.samples.database import DATABASE
from support.samples.gcp import GCP_ACCOUNTS
from support.samples.kubernetes import KUBERNETES_TOKENS
from support.samples.ldap import LDAP_ACCOUNTS
from support.samples.pki import PKI
from support.samples.rabbitmq import RABBITMQ
from support.samples.ssh import SSH
from support.samples.totp import TOTP
from support.samples.transform import TRANSFORM
from support.samples.transit import TRANSIT

from holdfast.core.mounts.openapi import Mounted, document
from holdfast.core.plugin import Engine, Operation
from holdfast.core.plugin.conformance import Conformance, Sample
from holdfast.core.plugin.conformance.memory import MemoryView
from holdfast.core.plugin.conformance.trial import LATER, Trial
from holdfast.proto.errors import HoldfastError

KITS = {
    "kv": samples.KV,
    "kv-without-versions": samples.PLAIN_KV,
    "cubbyhole": samples.CUBBYHOLE,
    "userpass": samples.USERPASS,
    "approle": samples.APPROLE,
    "jwt": samples.JWT,
    "kubernetes": samples.KUBERNETES,
    "ldap": samples.LDAP,
    "cert": samples.CERT,
    "aws-logins": samples.AWS,
    "azure": samples.AZURE,
    "gcp": samples.GCP,
    "kerberos": samples.KERBEROS,
    "github": samples.GITHUB,
    "radius": samples.RADIUS,
    "leasing": samples.LEASES,
    "pki": PKI,
    "ssh": SSH,
    "transit": TRANSIT,
    "transform": TRANSFORM,
    "totp": TOTP,
    "database": DATABASE,
    "aws": AWS,
    "ldap-accounts": LDAP_ACCOUNTS,
    "rabbitmq": RABBITMQ,
    "kubernetes-tokens": KUBERNETES_TOKENS,
    "gcp-accounts": GCP_ACCOUNTS,
    "mounts": core_samples.MOUNTS,
    "quotas": core_samples.QUOTAS,
    "policies": core_samples.POLICIES,
    "network-rules": core_samples.NETWORK,
    "catalog": core_samples.CATALOG,
    "locked-users": core_samples.LOCKED_USERS,
    "identity": core_samples.IDENTITY,
}


@pytest.mark.parametrize(
    "check", [pytest.param(check, id=f"{name}-{check.__name__}") for name, kit in KITS.items() for check in kit.checks]
)
def test_the_engine_conforms(check: Callable[[], None]) -> None:
    check()


async def test_all_mounted_engines_follow_declaration_contract() -> None:
    """Includes the core's engines, whose handlers need more than an in-memory view."""

    node = await product(Recorder())
    mounts = [mount for namespace in NAMESPACES for mount in await mounted(node, namespace)]
    assert {"sys/", "auth/token/", "identity/", "sys/join/", "leasing/"} <= {mount.path for mount in mounts}
    for engine in {id(mount.engine): mount.engine for mount in mounts}.values():
        for check in Conformance(lambda engine=engine: engine, []).declaration_checks:
            check()


_WITHOUT_FORMS = {
    *("kv", "kv-without-versions", "cubbyhole", "leasing", "totp"),
    *("mounts", "policies", "catalog", "locked-users", "network-rules", "quotas"),
}


def _other_value(schema: dict[str, Any], stored: Any) -> Any:
    """Return a value of a parameter that differs from the stored one, and is often valid."""
    if "enum" in schema:
        return next((choice for choice in schema["enum"] if choice and choice != stored), None)
    if isinstance(stored, bool):
        return not stored
    return 7 if isinstance(stored, int) or "integer" in schema.get("type", ()) else "sample"


async def _check_saves(trial: Trial, engine: Engine, view: MemoryView, path: str, *, vault_mode: bool) -> bool:
    """Save an object unchanged as the web UI's form does, and again after giving each parameter another value.

    Returns whether the first save is accepted.
    """
    spec, update, _ = trial.match(engine, Sample("update", path))
    paths = document([Mounted("mount/", engine.type, [spec])], version="")["paths"]
    write = next(item["post"] for item in paths.values() if "post" in item)
    shown = {name: one for name, one in update.fields.items() if not (one.deprecated or one.secret)}
    is_partial = write["x-holdfast-partial-update"]
    resent = write.get("x-holdfast-resets", ()) if is_partial else shown
    browser = dataclasses.replace(
        trial, context=lambda ctx: msgspec.structs.replace(trial.context(ctx), vault_mode=vault_mode, vault_api=True)
    )

    async def send(storage: MemoryView, operation: str, data: dict[str, Any]) -> dict[str, Any]:
        result = (await browser.evaluate(engine, Sample(operation, path, data), storage, 0, LATER)).data or {}
        storage.commit()
        return {name: one for name, one in result.items() if not name.endswith(("_time", "updated", "modify_index"))}

    async def save(storage: MemoryView) -> dict[str, Any]:
        before = await send(storage, "read", {})
        await send(storage, "update", {name: before[name] for name in resent if before.get(name) is not None})
        assert await send(storage, "read", {}) == before, (path, vault_mode)
        return before

    try:
        stored = await save(view.copy())
    except HoldfastError:
        return False
    for name, one in shown.items():
        if is_partial and (one.hints is None or one.hints.has_effect):
            changed = view.copy()
            with contextlib.suppress(HoldfastError):  # the value is invalid
                await send(changed, "update", {name: _other_value(one.schema(), stored.get(name))})
                await save(changed)
    return True


@pytest.mark.parametrize("name", sorted(KITS.keys() - _WITHOUT_FORMS))
def test_saving_an_unchanged_generated_form_changes_no_value(name: str) -> None:
    """The form omits unchanged values from a partial update, and sends them again with any other write."""
    trial = KITS[name]._trial
    engine, saved = trial.factory(), 0
    for count, sample in enumerate(trial.samples, 1):
        if sample.rejected or sample.operation not in ("create", "update"):
            continue
        read = trial.match(engine, sample)[0].operations.get(Operation.READ)
        if read is None or read.writes:
            continue
        view = dataclasses.replace(trial, samples=trial.samples[:count]).run().view
        default, in_vault_mode = (
            asyncio.run(_check_saves(trial, engine, view, sample.path, vault_mode=mode)) for mode in (False, True)
        )
        assert in_vault_mode == default, sample.path
        saved += default
    assert saved
