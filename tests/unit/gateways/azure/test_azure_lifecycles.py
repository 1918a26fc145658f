"""Certificates and keys over time, as Azure's clients see them."""

import base64
import random
from dataclasses import dataclass
from datetime import timedelta

import pytest
from cryptography import x509
from support.clients.azure_in_process import new_vault
from support.inputs.managed_certificates import NAMES, foreign_bundle, names_in
from support.node.attention import attention_items, attention_paths
from support.node.jobs import LeaderJobs

from holdfast.engines.transit import TransitEngine
from holdfast.engines.transit.keyring import Key

DAY_S = 86_400
CA_DAYS = 900
ROLE_DAYS = {"monthly": 30, "quarterly": 90, "long": 800}


def certificate_policy(issuer, **more):
    x509_props = {"subject": "CN=www.example.com", **more}
    return {"issuer": {"name": issuer}, "key_props": {"kty": "EC"}, "x509_props": x509_props}


def action(kind, **trigger):
    return {"trigger": trigger, "action": {"type": kind}}


async def add_authority(node, behavior="truncate"):
    await node.ask("update", "sys/mounts/pki/tune", {"max_lease_ttl": f"{CA_DAYS}d"})
    await node.ask(
        "update", "pki/root/generate/internal", {"common_name": "CA", "key_type": "ec", "ttl": f"{CA_DAYS}d"}
    )
    await node.ask("patch", "pki/issuer/default", {"leaf_not_after_behavior": behavior})
    role = {"allow_any_name": True, "key_type": "ec", "allowed_uri_sans": "*", "allowed_other_sans": "*"}
    for name, days in ROLE_DAYS.items():
        await node.ask("update", f"pki/roles/{name}", {**role, "max_ttl": f"{days}d", "not_before_duration": "20d"})


@dataclass
class Tracked:
    """An object, by its paths in Azure's API and in `sys/attention`."""

    url: str
    path: str
    may_expire: bool


async def add_certificate(azure, draw, name):
    issuer = draw.choice(["Self", *ROLE_DAYS])
    trigger = draw.choice(
        [{"days_before_expiry": draw.choice([7, 29, 30, 90, 400])}, {"lifetime_percentage": draw.randint(10, 80)}]
    )
    actions = {"lifetime_actions": [{"trigger": trigger, "action": {"action_type": "AutoRenew"}}]}
    url = f"/certificates/{name}"
    if draw.random() < 0.5:
        names = [NAMES[0], *draw.sample(NAMES[1:], 3)]
        bundle = foreign_bundle(azure.node.runtime.now() - timedelta(10), draw.choice([40, 90, 400]), names)
        await azure.ok("POST", f"{url}/import", {"value": bundle})
        issuer = draw.choice([issuer, issuer, "Unknown"])
        await azure.ok("PATCH", f"{url}/policy", {"issuer": {"name": issuer}, **actions})
    else:
        policy = certificate_policy(
            issuer, validity_months=draw.choice([1, 3, 12, 24]), sans={"dns_names": [f"{name}.example.com"]}
        )
        await azure.ok("POST", f"{url}/create", {"policy": policy | actions})
    return Tracked(url, f"pki/managed{url}", may_expire=issuer != "Self")


async def add_key(azure, draw, name):
    url = f"/keys/{name}"
    expires = int(azure.node.time) + draw.choice([20, 100, 900]) * DAY_S
    await azure.ok("POST", f"{url}/create", {"kty": "EC", "attributes": {"exp": expires}})
    trigger = draw.choice([{"timeBeforeExpiry": "P7D"}, {"timeBeforeExpiry": "P1M"}, {"timeAfterCreate": "P120D"}])
    policy = {
        "lifetimeActions": [action("Rotate", **trigger)],
        "attributes": {"expiryTime": draw.choice(["P90D", "P2Y"])},
    }
    await azure.ok("PUT", f"{url}/rotationpolicy", policy)
    return Tracked(url, f"transit{url}", may_expire="timeAfterCreate" in trigger)


def names_of(response):
    return "cer" in response and names_in(x509.load_der_x509_certificate(base64.b64decode(response["cer"])))


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(1, 12))])
async def test_generated_policies_for_three_years(seed):
    draw = random.Random(seed)
    azure = await new_vault()
    node = azure.node
    await add_authority(node, draw.choice(["truncate", "err"]))
    jobs = LeaderJobs(node, node.engines)
    tracked = [await add_certificate(azure, draw, f"c{number}") for number in range(5)]
    tracked += [await add_key(azure, draw, f"k{number}") for number in range(3)]
    latest = {one.url: await azure.ok("GET", one.url) for one in tracked}
    reported = set()
    replacements = 0
    for day in range(5, 3 * 365 + 1, 5):
        await jobs.run_periodic(5 * DAY_S - 7200)
        renewed_at = node.time
        await jobs.run_periodic(7200)  # a version that is due at once would be replaced again
        for one in tracked:
            before = latest[one.url]
            current = latest[one.url] = await azure.ok("GET", one.url)
            assert names_of(current) == names_of(before), (day, one)
            if before["attributes"]["exp"] <= renewed_at:
                assert one.may_expire, (day, one)
                assert one.path in reported, (day, one)
            added = number_of(current) - number_of(before)
            assert added <= 1, (day, one)
            replacements += added
        reported = set(await attention_paths(node))
    assert replacements > len(tracked)


def number_of(response):
    return int((response.get("id") or response["key"]["kid"])[-8:], 16)


@pytest.mark.parametrize(("lead_days", "renewal_day"), [(7, 23), (29, 3), (30, 24), (90, 24)])
async def test_trigger_is_bounded_by_the_lifetime_that_the_role_grants(lead_days, renewal_day):
    node = (await new_vault()).node
    await add_authority(node)
    policy = {"subject": "CN=a", "key_type": "ec", "issuer": "monthly", "renewed_days_before": lead_days}
    await node.ask("update", "pki/managed/certificates/web", policy)
    found = await node.ask("read", "pki/managed/certificates/web/latest")
    assert found["renewal_time"].startswith(f"{node.runtime.now() + timedelta(renewal_day):%Y-%m-%dT%H}")


async def test_pending_certificate_exists_until_its_merge():
    azure = await new_vault()
    await add_authority(azure.node)
    await azure.ok("POST", "/certificates/web/create", {"policy": certificate_policy("Unknown")})
    pending = await azure.ok("PATCH", "/certificates/web", {"tags": {"a": "b"}})
    assert (pending["attributes"]["enabled"], "cer" in pending) == (False, False)
    assert await azure.ok("GET", "/certificates/web") == pending
    for folder in ("certificates", "secrets", "keys"):
        assert not (await azure.ok("GET", f"/{folder}"))["value"]
    assert "web" in (await azure.node.ask("list", "pki/managed/certificates", {"pending": True}))["key_info"]

    await azure.ok("DELETE", "/certificates/web")
    assert len((await azure.ok("GET", "/deletedcertificates"))["value"]) == 1
    assert await azure.ok("POST", "/deletedcertificates/web/recover") == pending

    csr = (await azure.node.ask("read", "pki/managed/pending/web"))["csr"]
    signed = await azure.node.ask("update", "pki/sign/monthly", {"csr": csr, "format": "der"})
    merged = await azure.ok("POST", "/certificates/web/pending/merge", {"x5c": [signed["certificate"]]})
    assert (merged["id"], merged["tags"], merged["attributes"]["enabled"]) == (pending["id"], {"a": "b"}, True)


async def test_pending_certificate_reserves_its_name_against_new_keys():
    azure = await new_vault()
    await azure.ok("POST", "/certificates/web/create", {"policy": certificate_policy("Unknown")})
    for name in ("web", "WEB"):
        assert "KeyManagedByKeyVault" in str(await azure("POST", f"/keys/{name}/create", {"kty": "EC"}))
    await azure.node.ask("update", "transit/keys/web", {"type": "ecdsa-p256"})
    await azure.ok("DELETE", "/keys/web")  # a key that already has the name can make way


async def key_with(azure, *actions):
    await azure.ok("POST", "/keys/k/create", {"kty": "EC", "attributes": {"exp": int(azure.node.time) + 100 * DAY_S}})
    policy = {"lifetimeActions": list(actions), "attributes": {"expiryTime": "P2Y"}}
    assert policy.items() <= (await azure.ok("PUT", "/keys/k/rotationpolicy", policy)).items()


async def test_key_is_reported_from_its_notice_until_its_rotation():
    azure = await new_vault()
    await key_with(azure, action("Rotate", timeBeforeExpiry="P40D"), action("Notify", timeBeforeExpiry="P2M"))
    jobs = LeaderJobs(azure.node, azure.node.engines)
    for days, reasons in ((39, []), (2, ["expiring"]), (20, [])):
        await jobs.run_periodic(days * DAY_S)
        assert [item["reason"] for item in await attention_items(azure.node)] == reasons


async def test_rotation_that_was_scheduled_after_the_expiry_is_corrected(monkeypatch):
    azure = await new_vault()
    with monkeypatch.context() as patch:
        patch.setattr(Key, "lead_time", lambda *_: timedelta())
        await key_with(azure, action("Rotate", timeBeforeExpiry="P30D"))
    await LeaderJobs(azure.node, [TransitEngine()]).run_periodic(71 * DAY_S)
    assert number_of(await azure.ok("GET", "/keys/k")) == 2


async def test_secret_of_a_withheld_version_has_no_key():
    azure = await new_vault()
    policy = certificate_policy("Self") | {"secret_props": {"contentType": "application/x-pem-file"}}
    await azure.ok("POST", "/certificates/web/create", {"policy": policy})
    assert "PRIVATE KEY" in (await azure.ok("GET", "/secrets/web"))["value"]
    await azure.node.ask("update", "pki/managed/certificates/web/1", {"exportable": False})
    assert "PRIVATE KEY" not in (await azure.ok("GET", "/secrets/web"))["value"]
    assert not (await azure.ok("GET", "/keys/web"))["attributes"]["exportable"]
