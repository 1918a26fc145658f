"""The upgrade check names the certificates and tokens of release 0.5.0, and the advice for them works."""

import json
from datetime import UTC, datetime

import pytest
from support.inputs.client_certificates import Authority
from support.inputs.managed_certificates import NAMES, foreign_bundle
from support.processes.command import Holdfast
from support.processes.running import eventually, running_cluster
from support.released import install

from holdfast.client.upgrade import survey
from holdfast.client.upgrade.changes import CHANGES, PRECONDITIONS
from holdfast.engines.pki.managed.model import PEM
from holdfast.server.upgrade.certificates import review_certificates

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

MANAGED = "team/pki/managed"
CERTIFICATES = f"{MANAGED}/certificates"
POLICY = {"subject": "CN=www.example.com", "key_type": "ec", "content_type": PEM, "months": 1}
CHECKS = {change.area: change.check for changes in (PRECONDITIONS, *CHANGES.values()) for change in changes}
KEYS = "exportable certificate keys"
RENEWALS = "renewals of imported certificates"
MISSING_NAMES = [f"{CERTIFICATES}/two-names: www.example.com, *.api.example.com"]


def write(running, path, **data):
    with running.client() as client:
        response = client.logical.write(path, data)
    return response.auth or response.data


def run_check(running, area, **options):
    """Return what a check names, and the paths that it could not read."""
    with running.client(**options) as client:
        reader = survey.Survey(client, lambda _, document: review_certificates(document), None)
        return sorted(CHECKS[area](reader)), {gap.partition(":")[0] for gap in reader.gaps}


def affected(running, area):
    names, gaps = run_check(running, area)
    assert not gaps
    return names


def switch_to(running, release):
    (node,) = running.cluster.nodes
    install(node, release)
    running.kill_and_start()
    eventually(lambda: running.unseal(node) or True, "the node is unsealed")
    running.cluster.wait_serving()


def has_key(running, version):
    with running.client() as client:
        return "PRIVATE KEY" in client.logical.read(f"{MANAGED}/private/{version}", {"without_key": True}).data["value"]


@pytest.fixture
def running(monkeypatch):
    monkeypatch.setattr(survey, "_PAGE", 2)
    with running_cluster(1, lambda cluster: install(cluster.nodes[0], "0.5.0")) as running:
        write(running, "sys/namespaces/team")
        write(running, "team/sys/mounts/pki", type="pki")
        yield running


def test_certificates_are_named_on_each_release_until_they_are_corrected(running):
    write(running, "team/pki/root/generate/internal", common_name="Root", key_type="ec", ttl="700h")
    write(running, "team/pki/roles/web", allow_any_name=True, key_type="ec", max_ttl="24h")
    for _ in range(3):
        write(running, f"{CERTIFICATES}/web", **POLICY, issuer="web", reuse_key=True)
    write(running, f"{CERTIFICATES}/awaited", **POLICY, issuer="unknown")
    for name, names in (("one-name", NAMES[:1]), ("two-names", NAMES[:2])):
        bundle = foreign_bundle(datetime.now(UTC), names=names)
        write(running, f"{MANAGED}/import/{name}", **POLICY, bundle=bundle, issuer="web", exportable=False)
    write(running, "team/sys/auth/cert", type="cert")
    write(running, "team/auth/cert/crls/office", crl=Authority().revoke())
    output = Holdfast(running)("operator upgrade-check -format=json")
    results = {result["area"]: result["affected"] for result in json.loads(output)["results"]}
    assert results["managed certificate lifecycles"] == [f"{CERTIFICATES}/web"]
    assert results["managed certificate imports and reads"] == [f"{CERTIFICATES}/awaited"]
    assert results["CRLs of reissued CAs"] == ["team/auth/cert/crls/office"]
    assert results[RENEWALS] == MISSING_NAMES
    assert results[KEYS] == []

    switch_to(running, "0.6.0")
    eventually(lambda: write(running, "sys/feature-level", level=5), "the level is raised")
    assert affected(running, "reused certificate keys") == []
    write(running, f"{MANAGED}/policies/web", key_bits=384)
    assert affected(running, "reused certificate keys") == [f"{CERTIFICATES}/web"]
    write(running, f"{MANAGED}/policies/web", exportable=False, key_bits=256)
    assert has_key(running, "web/1")
    assert affected(running, KEYS) == [f"{CERTIFICATES}/web/{number}" for number in (1, 2, 3)]
    assert affected(running, RENEWALS) == MISSING_NAMES

    switch_to(running, None)
    eventually(lambda: write(running, "sys/feature-level", level=6), "the level is raised")
    write(running, f"{CERTIFICATES}/web/2", exportable=False)
    write(running, f"{MANAGED}/policies/two-names")
    assert affected(running, KEYS) == affected(running, RENEWALS) == []

    write(running, f"{CERTIFICATES}/web", exportable=True)
    assert not any(has_key(running, f"web/{number}") for number in (1, 2, 3, 4))


def test_periodic_tokens_are_named_and_unread_ones_are_reported(running, monkeypatch):
    running.set_vault_mode(enabled=True)
    write(running, "team/sys/auth/token/tune", max_lease_ttl="24h")
    periods = ("720h", "25h", "48h", "24h", "0")
    tokens = [write(running, "team/auth/token/create", period=period, policies="default") for period in periods]
    expected = [f"team/auth/token/accessors: {token['accessor']}: period exceeds 86400 s" for token in tokens[:3]]
    assert affected(running, "token periods") == sorted(expected)

    rules = 'path "*" { capabilities = ["read", "list", "sudo"] } path "team/pki/*" { capabilities = ["deny"] }'
    write(running, "sys/policies/acl/reader", policy=rules)
    reader = write(running, "auth/token/create", policies="reader")["client_token"]
    lookups = {"auth/token/lookup-accessor", "team/auth/token/lookup-accessor"}
    assert run_check(running, "token periods", token=reader) == ([], lookups)
    assert run_check(running, KEYS, token=reader) == ([], {f"{CERTIFICATES}/"})

    monkeypatch.setattr(survey, "SCANNED_MAX", 4)
    assert run_check(running, "token periods")[1] == {"team/auth/token/accessors/"}
