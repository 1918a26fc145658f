"""Three years without an operator, on virtual time: whatever stops working was listed beforehand.

Real requests decide what works, so the test does not repeat the report's own rules.
"""

from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any

import pytest
from support.inputs.client_certificates import Authority
from support.node.attention import attention_items
from support.node.core_node import CoreNode
from support.node.jobs import LeaderJobs
from support.node.pki import crl, parsed

from holdfast.auth.cert import CertMethod
from holdfast.engines.kv import KvEngine
from holdfast.engines.pki import PkiEngine
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, Unauthenticated

DAY_S = 86_400
STEP_DAYS = 10

Probes = dict[str, Callable[[], Awaitable[Any]]]
"""By the path that the report would name: a use of the object, which raises or returns a false value if it fails."""


def now(node: CoreNode) -> datetime:
    return datetime.fromtimestamp(node.time, UTC)


async def add_pki(node: CoreNode) -> Probes:
    async def is_valid(operation: str, path: str, **data: Any) -> bool:
        return parsed(await node.ask(operation, path, data)).not_valid_after_utc > now(node)

    async def has_current_crl() -> bool:
        return (await crl(node)).next_update_utc > now(node)

    probes: Probes = {"pki/crl/lasting": has_current_crl}
    for mount, behavior in (("pki", "err"), ("truncating", "truncate")):
        await node.ask("update", f"sys/mounts/{mount}", {"type": "pki", "config": {"max_lease_ttl": "900d"}})
        ca = await node.ask(
            "update", f"{mount}/root/generate/internal", {"common_name": "ca", "key_type": "ec", "ttl": "800d"}
        )
        issuer = f"{mount}/issuer/{ca['issuer_id']}"
        await node.ask("patch", issuer, {"leaf_not_after_behavior": behavior})
        await node.ask("update", f"sys/mounts/{mount}/tune", {"default_lease_ttl": "200d"})
        for name, ttl in (("day", "1d"), ("year", "365d"), ("default", 0)):
            role = f"{mount}/roles/{name}"
            await node.ask("update", role, {"allow_any_name": True, "key_type": "ec", "ttl": ttl, "no_store": True})
            issue = partial(is_valid, "update", f"{mount}/issue/{name}", common_name="a")
            probes[role if behavior == "err" else issuer] = issue
    for name, signer, percent in (("manual", "self", 0), ("signed", "year", 50), ("lasting", "self", 50)):
        path = f"pki/managed/certificates/{name}"
        policy = {"subject": "CN=a", "issuer": signer, "key_type": "ec", "months": 3, "renewed_at_percent": percent}
        await node.ask("update", path, policy)
        probes[path] = partial(is_valid, "read", f"{path}/latest")
    return probes


async def add_keys(node: CoreNode) -> Probes:
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    probes: Probes = {}
    for name, period in (("manual", 0), ("rotated-too-late", "200d"), ("lasting", "80d")):
        path = f"transit/keys/{name}"
        await node.ask("update", path)
        await node.ask("update", f"{path}/config", {"version_ttl": "100d", "auto_rotate_period": period})
        await node.ask("update", f"{path}/rotate")
        probes[path] = partial(node.ask, "update", f"transit/encrypt/{name}", {"plaintext": "YQ=="})
    return probes


async def add_secrets(node: CoreNode) -> Probes:
    async def read(name: str) -> Any:
        return (await node.ask("read", f"secret/data/{name}"))["data"]

    await node.ask("update", "secret/rotators/default", {"type": "password"})
    probes: Probes = {}
    for name, days in (("manual", 0), ("rotated-too-late", 500), ("lasting", 380)):
        await node.ask("update", f"secret/metadata/{name}", {"delete_version_after": "400d"})
        await node.ask("update", f"secret/data/{name}", {"data": {"password": "first"}})
        if days:
            await node.ask("update", f"secret/rotation/{name}", {"after_days": days, "immediately": False})
        probes[f"secret/metadata/{name}"] = partial(read, name)
    return probes


async def add_logins(node: CoreNode) -> Probes:
    await node.ask("update", "sys/auth/cert", {"type": "cert"})
    probes: Probes = {}
    for folder, name, age_days in (("certs", "old", 3000), ("crls", "strict", 0), ("certs", "lasting", 0)):
        authority = Authority(name, now(node) - timedelta(days=age_days))
        await node.ask("update", f"auth/cert/certs/{name}", {"certificate": authority.pem})
        revoked = {"crl": authority.revoke(days=300), "fail_open": folder != "crls"}
        await node.ask("update", f"auth/cert/crls/{name}", revoked)
        login = partial(node.auth, "auth/cert/login", {"name": name}, token="")
        probes[f"auth/cert/{folder}/{name}"] = partial(login, certificates=authority.issue(days=9000).chain)
    return probes


async def find_broken(probes: Probes) -> set[str]:
    broken = set()
    for path, probe in probes.items():
        try:
            if not await probe():
                broken.add(path)
        except FailedPrecondition, InvalidArgument, NotFound, Unauthenticated:
            broken.add(path)
    return broken


async def find_warnings(node: CoreNode) -> set[str]:
    """An overdue CRL with fail_open is listed as a fallback, which predicts no failure."""
    return {item["path"] for item in await attention_items(node) if item["reason"] != "fallback"}


@pytest.mark.both_modes
async def test_whatever_stops_working_in_three_years_was_listed_20_days_before(vault_mode: bool) -> None:
    engines = [KvEngine(), PkiEngine(), TransitEngine()]
    node = await CoreNode(engines=engines, methods=[CertMethod()]).bootstrap()
    jobs = LeaderJobs(node, engines)
    probes = await add_pki(node) | await add_keys(node) | await add_secrets(node) | await add_logins(node)
    assert (await find_broken(probes), await find_warnings(node)) == (set(), set())

    reports: list[set[str]] = [set(), set()]
    failures: list[set[str]] = [set()]
    for day in range(STEP_DAYS, 3 * 365 + STEP_DAYS, STEP_DAYS):
        await jobs.run_periodic(STEP_DAYS * DAY_S)
        failures.append(await find_broken(probes))
        assert failures[-1] - failures[-2] <= reports[-1] & reports[-2], f"no warning before day {day}"
        reports.append(await find_warnings(node))

    lasting = {path for path in probes if path.endswith("/lasting")}
    assert set.union(*failures) == probes.keys() - lasting
    assert not set.union(*reports) & lasting, "a false alarm"
