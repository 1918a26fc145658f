"""The built-in engines conform to the plug-in contract."""

import asyncio
import contextlib
import dataclasses
from collections.abc import Callable
from typing import Any

import pytest
from support import core_samples, samples
from support.aws_samples import AWS
from support.database_samples import DATABASE
from support.declared import NAMESPACES, Recorder, mounted, product
from support.gcp_samples import GCP_ACCOUNTS
from support.kubernetes_samples import KUBERNETES_TOKENS
from support.ldap_samples import LDAP_ACCOUNTS
from support.pki_samples import PKI
from support.rabbitmq_samples import RABBITMQ
from support.ssh_samples import SSH
from support.totp_samples import TOTP
from support.transform_samples import TRANSFORM
from support.transit_samples import TRANSIT

from holdfast.core.mounts.openapi import Mounted, document
from holdfast.core.plugin import Operation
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


async def _save_unchanged(trial: Trial, view: MemoryView, path: str) -> list[dict[str, Any]]:
    """Save an object as the web UI's generated form does, and return it before and after, without its timestamps."""
    engine = trial.factory()
    spec, update, _ = trial.match(engine, Sample("update", path))
    paths = document([Mounted("mount/", engine.type, [spec])], version="")["paths"]
    is_partial = next(item["post"] for item in paths.values() if "post" in item)["x-holdfast-partial-update"]
    resent = () if is_partial else [name for name, one in update.fields.items() if not (one.deprecated or one.secret)]

    async def send(operation: str, data: dict[str, Any]) -> dict[str, Any]:
        return (await trial.evaluate(engine, Sample(operation, path, data), view, 0, LATER)).data or {}

    before = await send("read", {})
    await send("update", {name: before[name] for name in resent if before.get(name) is not None})
    return [
        {name: value for name, value in stored.items() if not name.endswith(("_time", "updated", "modify_index"))}
        for stored in (before, await send("read", {}))
    ]


@pytest.mark.parametrize("name", sorted(KITS.keys() - _WITHOUT_FORMS))
def test_saving_an_unchanged_generated_form_changes_no_value(name: str) -> None:
    """The form omits unchanged values from a partial update, and sends them again with any other write."""
    trial = KITS[name]._trial
    engine, saved = trial.factory(), 0
    for count, sample in enumerate(trial.samples, 1):
        if sample.refused or sample.operation not in ("create", "update"):
            continue
        read = trial.match(engine, sample)[0].operations.get(Operation.READ)
        if read is None or read.writes:
            continue
        view = dataclasses.replace(trial, samples=trial.samples[:count]).run().view
        with contextlib.suppress(HoldfastError):  # the user sees a rejection; only a silent change is a fault
            before, after = asyncio.run(_save_unchanged(trial, view, sample.path))
            assert after == before, sample.path
            saved += 1
    assert saved
