"""ACME with an in-process client and stubbed challenge validation."""

import base64
import hmac
import json
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, load_der_private_key
from support.clients.acme_client import BASE, AcmeClient, AcmeProblem, b64, der
from support.node.client_count import CountingNode
from support.node.core_node import CoreNode
from support.node.pki import crl, pki, work

from holdfast.engines.pki.acme import challenges
from holdfast.engines.pki.acme.problems import Problem
from holdfast.engines.pki.acme.validation import Challenge
from holdfast.proto.errors import InvalidArgument, NotFound, PermissionDenied, Unauthenticated

WEB = {"allowed_domains": "example.com", "allow_subdomains": True, "key_type": "ec"}


class Hosts:
    """asked: the requested challenges. failing: the hosts that fail validation."""

    def __init__(self) -> None:
        self.asked: list[Challenge] = []
        self.failing: set[str] = set()

    async def check(self, challenge: Challenge) -> None:
        self.asked.append(challenge)
        if challenge.host in self.failing:
            raise Problem("incorrectResponse", "it is another answer")


@pytest.fixture(autouse=True)
def hosts(monkeypatch: pytest.MonkeyPatch) -> Hosts:
    found = Hosts()
    monkeypatch.setattr(challenges, "check", found.check)
    monkeypatch.setattr(challenges, "SIDE_EFFECT_S", 0.1)
    monkeypatch.setattr(challenges, "_SPARE_S", 14.9)  # of the 15 s allowed for a side effect
    return found


async def node(role: dict[str, Any] | None = None, **config: Any) -> CoreNode:
    made = await pki({**WEB, **(role or {})})
    await made.ask("update", "pki/config/cluster", {"path": BASE})
    await made.ask("update", "pki/config/acme", {"enabled": True, **config})
    return made


async def test_valid_challenge_issues_certificate_within_role(hosts: Hosts) -> None:
    made = await node()
    client = await AcmeClient(made, "roles/r/acme").register(contact=["mailto:ada@example.com"])
    text = await client.certificate("www.example.com", "api.example.com")
    first, root = x509.load_pem_x509_certificates(text.encode())
    names = first.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert set(names.get_values_for_type(x509.DNSName)) == {"www.example.com", "api.example.com"}
    first.verify_directly_issued_by(root)
    usage = first.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert list(usage) == [x509.oid.ExtendedKeyUsageOID.SERVER_AUTH]
    [one, _] = hosts.asked
    assert one.answer == f"{one.token}.{client.thumbprint}"
    with pytest.raises(AcmeProblem, match="rejectedIdentifier"):
        await client.order("www.example.org")
    assert len(hosts.asked) == 2, "nobody else was asked"
    assert len((await client.ask(f"{client.directory}/orders"))["orders"]) == 1


async def test_each_set_of_certified_identifiers_counts_as_one_client() -> None:
    counting = await pki(WEB, CountingNode)
    await counting.ask("update", "pki/config/cluster", {"path": BASE})
    await counting.ask("update", "pki/config/acme", {"enabled": True})
    await counting.ask("update", "sys/internal/counters/config", {"enabled": "enable"})
    for names in ("a b", "b a", "a"):
        client = await AcmeClient(counting, "roles/r/acme").register()
        await client.certificate(*(f"{name}.example.com" for name in names.split()))
        await counting.clients.flush()
    await client.respond(await client.order("unfinished.example.com"))
    await counting.clients.flush()
    report = await counting.ask("read", "sys/internal/counters/activity/monthly")
    assert (report["acme_clients"], report["non_entity_clients"], report["clients"]) == (2, 0, 2)
    [mount] = report["by_namespace"][0]["mounts"]
    assert (mount["mount_path"], mount["counts"]["acme_clients"]) == ("pki/", 2)


async def test_wrong_challenge_response_issues_no_certificate(hosts: Hosts) -> None:
    made = await node()
    client = await AcmeClient(made, "roles/r/acme").register()
    order = await client.order("www.example.com")
    with pytest.raises(AcmeProblem, match="orderNotReady"):
        await client.finalize(order, "www.example.com")
    hosts.failing = {"www.example.com"}
    assert await client.respond(order) == ["invalid"]
    shown = await client.ask(order["location"])
    assert shown["status"] == "invalid"
    assert shown["error"]["type"].endswith("incorrectResponse")
    hosts.failing = set()
    [authorization] = order["authorizations"]
    [challenge] = [one for one in (await client.ask(authorization))["challenges"] if one["type"] == "http-01"]
    assert (await client.ask(challenge["url"], {}))["status"] == "invalid", "it is not tried again"
    with pytest.raises(AcmeProblem, match="orderNotReady"):
        await client.finalize(order, "www.example.com")


async def test_request_for_other_names_than_the_order_is_rejected() -> None:
    client = await AcmeClient(await node(), "roles/r/acme").register()
    order = await client.order("www.example.com")
    await client.respond(order)
    for names, common_name in (
        (("api.example.com",), ""),
        (("www.example.com", "api.example.com"), ""),
        ((), ""),
        (("www.example.com",), "api.example.com"),
        (("www.example.com",), "Somebody"),
    ):
        with pytest.raises(AcmeProblem, match="badCSR"):
            await client.finalize(order, *names, common_name=common_name)
    with pytest.raises(AcmeProblem, match="badCSR"):
        await client.ask(order["finalize"], {"csr": b64(b"nonsense")})
    assert (await client.finalize(order, common_name="www.example.com"))["status"] == "valid"


async def test_hostnames_are_normalized() -> None:
    client = await AcmeClient(await node(), "roles/r/acme").register()
    order = await client.order("WWW.Example.com", "api.example.com.", "bücher.example.com")
    hosts = ["www.example.com", "api.example.com", "xn--bcher-kva.example.com"]
    assert [one["value"] for one in order["identifiers"]] == hosts
    await client.respond(order)
    done = await client.finalize(order, "Www.example.com", "api.example.com.", hosts[2], common_name="WWW.Example.com.")
    [made, _] = x509.load_pem_x509_certificates((await client.ask(done["certificate"])).encode())
    names = made.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert set(names.get_values_for_type(x509.DNSName)) == set(hosts)


async def test_invalid_hostname_is_rejected_before_validation(hosts: Hosts) -> None:
    client = await AcmeClient(await node({"allow_any_name": True}), "roles/r/acme").register()
    long = ".".join(["a" * 60] * 5)
    for name in ("w*.example.com", "*.*.example.com", "*.10.0.0.1", "10.0.0.1", "a..example.com", "a" * 64, long):
        with pytest.raises(AcmeProblem, match="rejectedIdentifier"):
            await client.order(name)
    for address in ("2001:db8::1%eth0", "10.0.0.0/8", "www.example.com"):
        with pytest.raises(AcmeProblem, match="malformed"):
            await client.ask(f"{client.directory}/new-order", {"identifiers": [{"type": "ip", "value": address}]})
    assert not hosts.asked


async def test_fields_of_wrong_type_are_rejected_and_not_stored() -> None:
    client = await AcmeClient(await node()).register()
    for end in (20301231, ["2030-12-31T00:00:00Z"], "2020-12-31T00:00:00Z"):
        with pytest.raises(AcmeProblem, match="malformed"):
            await client.order("www.example.com", notAfter=end)
    certificate = b64(der(await client.certificate("www.example.com")))
    with pytest.raises(AcmeProblem, match="badRevocationReason"):
        await client.ask(f"{client.directory}/revoke-cert", {"certificate": certificate, "reason": []})
    client.account = ""
    with pytest.raises(AcmeProblem, match="badPublicKey"):
        await client.ask(f"{client.directory}/new-account", {}, jwk={"kty": []})


async def test_account_works_under_another_url_of_the_mount() -> None:
    client = await AcmeClient(await node()).register()
    client.account = client.account.replace(BASE, "https://other-region.test/v1/pki")
    assert await client.order("www.example.com")


async def test_unusable_issuer_is_not_a_client_error() -> None:
    made = await node()
    client = await AcmeClient(made, "roles/r/acme").register()
    order = await client.order("www.example.com")
    await client.respond(order)
    await made.ask("update", "pki/issuer/default", {"usage": "read-only"})
    with pytest.raises(AcmeProblem, match="serverInternal"):
        await client.finalize(order, "www.example.com")
    await made.ask("update", "pki/issuer/default", {"usage": "read-only,issuing-certificates"})
    assert (await client.finalize(order, "www.example.com"))["status"] == "valid", "the order stands"


async def test_wildcard_requires_dns_challenge(hosts: Hosts) -> None:
    client = await AcmeClient(await node(), "roles/r/acme").register()
    order = await client.order("*.example.com")
    [url] = order["authorizations"]
    shown = await client.ask(url)
    assert (shown["wildcard"], shown["identifier"]["value"]) == (True, "example.com")
    assert [one["type"] for one in shown["challenges"]] == ["dns-01"]
    assert await client.respond(order, "dns-01") == ["valid"]
    assert hosts.asked[0].kind == "dns-01"


async def test_nonce_is_single_use_and_expires() -> None:
    made = await node()
    client = await AcmeClient(made).register()
    nonce = await client.new_nonce()
    url = f"{client.directory}/orders"
    await client.ask(url)
    for stale in (nonce, "", "AAAA", b64(b"x" * 37)):
        with pytest.raises(AcmeProblem, match="badNonce"):
            await client.ask(url, nonce=stale)
        await client.ask(url)  # with the nonce from the error response
    old = await client.new_nonce()
    made.time += 1801
    with pytest.raises(AcmeProblem, match="badNonce"):
        await client.ask(url, nonce=old)
    await client.ask(url)


async def test_invalid_jws_is_rejected() -> None:
    made = await node()
    client, other = await AcmeClient(made).register(), await AcmeClient(made).register()
    url = f"{client.directory}/new-order"
    wanted = {"identifiers": [{"type": "dns", "value": "a.example.com"}]}

    async def refused(kind: str, message: dict[str, str], at: str = url) -> None:
        with pytest.raises(AcmeProblem, match=kind):
            await client.send(message, at)

    await client.new_nonce()
    message = client.message(url, wanted)
    await refused("malformed", {**message, "payload": b64(b'{"identifiers":[]}')})
    await refused("malformed", {**message, "signature": other.message(url, wanted)["signature"]})
    await refused("malformed", {**message, "protected": message["protected"] + "="})
    await refused("malformed", {})
    await refused("unauthorized", client.message(f"{BASE}/acme/orders", wanted))
    await refused("badSignatureAlgorithm", client.message(url, wanted, alg="none"))
    await refused("badSignatureAlgorithm", client.message(url, wanted, alg="HS256"))
    await refused("malformed", client.message(url, wanted, jwk=client.jwk))
    await refused("malformed", client.message(url, wanted, crit=["exp"]))
    await refused("accountDoesNotExist", client.message(url, wanted, kid=f"{client.directory}/account/abc"))
    await refused("malformed", client.message(url, wanted, kid=other.account))
    order = await other.order("a.example.com")
    with pytest.raises(AcmeProblem, match="unauthorized"):
        await client.ask(order["location"])
    with pytest.raises(AcmeProblem, match="unauthorized"):
        await client.ask(order["authorizations"][0])
    with pytest.raises(AcmeProblem, match="malformed"):
        await client.ask(f"{client.directory}/order/secret")


async def test_acme_account_lookup_update_and_deactivation() -> None:
    made = await node()
    client = AcmeClient(made)
    with pytest.raises(AcmeProblem, match="accountDoesNotExist"):
        await client.register(onlyReturnExisting=True)
    await client.register(contact=["mailto:ada@example.com"])
    account, client.account = client.account, ""
    assert (await client.register(onlyReturnExisting=True)).account == account
    with pytest.raises(AcmeProblem, match="unsupportedContact"):
        await client.ask(account, {"contact": ["tel:+1"]})
    assert (await client.ask(account, {"contact": []}))["contact"] == []
    inner, url = AcmeClient(made), f"{client.directory}/key-change"
    said = {"account": account, "oldKey": client.jwk}
    other = await AcmeClient(made).register()
    taken = AcmeClient(made)
    taken.key = other.key
    with pytest.raises(AcmeProblem, match="another account") as refused:
        await client.ask(url, taken.message(url, said))
    assert (refused.value.problem["status"], refused.value.headers["Location"]) == (409, other.account)
    assert (await client.ask(url, inner.message(url, said)))["status"] == "valid"
    with pytest.raises(AcmeProblem, match="malformed"):
        await client.ask(account)
    client.key = inner.key
    assert (await client.ask(account, {"status": "deactivated"}))["status"] == "deactivated"
    with pytest.raises(AcmeProblem, match="unauthorized"):
        await client.ask(account)


async def test_account_is_tidied_long_after_last_certificate() -> None:
    made = await node(max_ttl="10d")
    idle, busy = await AcmeClient(made).register(), await AcmeClient(made).register()
    wanted = {"enabled": True, "tidy_acme": True, "acme_account_safety_buffer": "10d", "interval_duration": "1d"}
    await made.ask("update", "pki/config/auto-tidy", wanted)
    for _ in range(2):
        made.time += 12 * 86_400
        await busy.new_nonce()
        await busy.order("www.example.com")
        await work(made)
    await idle.new_nonce()
    with pytest.raises(AcmeProblem, match="accountDoesNotExist"):
        await idle.ask(idle.account)
    assert (await made.ask("read", "pki/tidy-status"))["acme_account_deleted_count"] <= 1
    await busy.new_nonce()
    assert (await busy.ask(busy.account))["status"] == "valid"
    idle.account = ""
    await idle.register()


async def test_external_account_binding_is_single_use() -> None:
    made = await node(eab_policy="always-required")
    client = AcmeClient(made, "roles/r/acme")
    with pytest.raises(AcmeProblem, match="externalAccountRequired"):
        await client.register()
    with pytest.raises((PermissionDenied, Unauthenticated)):
        await made.ask("update", "pki/roles/r/acme/new-eab", token="")
    given = await made.ask("update", "pki/roles/r/acme/new-eab")
    assert given["acme_directory"] == "roles/r/acme/directory"
    assert (await made.ask("list", "pki/eab"))["keys"] == [given["id"]]

    def bound(key: str, kid: str = given["id"]) -> dict[str, str]:
        url = f"{client.directory}/new-account"
        parts = [b64(json.dumps(one).encode()) for one in ({"alg": "HS256", "kid": kid, "url": url}, client.jwk)]
        secret = base64.urlsafe_b64decode(key + "=" * (-len(key) % 4))
        mac = hmac.digest(secret, ".".join(parts).encode(), "sha256")
        return {"protected": parts[0], "payload": parts[1], "signature": b64(mac)}

    for wrong in (bound(b64(b"another")), bound(given["key"], "none")):
        with pytest.raises(AcmeProblem, match="unauthorized"):
            await client.register(externalAccountBinding=wrong)
    await client.register(externalAccountBinding=bound(given["key"]))
    assert await client.certificate("www.example.com")
    client.key, client.account = ec.generate_private_key(ec.SECP256R1()), ""
    with pytest.raises(AcmeProblem, match="unauthorized"):
        await client.register(externalAccountBinding=bound(given["key"]))
    with pytest.raises(NotFound):
        await made.ask("list", "pki/eab")


async def test_a_certificate_is_revoked_for_its_account_or_its_key() -> None:
    made = await node()
    client, other = await AcmeClient(made).register(), await AcmeClient(made).register()
    url = f"{client.directory}/revoke-cert"
    first = der(await client.certificate("a.example.com"))
    with pytest.raises(AcmeProblem, match="unauthorized"):
        await other.ask(url, {"certificate": b64(first)})
    with pytest.raises(AcmeProblem, match="badRevocationReason"):
        await client.ask(url, {"certificate": b64(first), "reason": 7})
    await client.ask(url, {"certificate": b64(first), "reason": 1})
    assert (await crl(made))[0].extensions[0].value.reason is x509.ReasonFlags.key_compromise
    with pytest.raises(AcmeProblem, match="alreadyRevoked"):
        await client.ask(url, {"certificate": b64(first)})
    second = der(await client.certificate("b.example.com"))
    key = load_der_private_key(client.certificate_key, None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    other.key, other.account = key, ""
    await other.ask(url, {"certificate": b64(second)})
    assert len((await made.ask("list", "pki/certs/revoked"))["keys"]) == 2


async def test_forged_certificate_with_same_serial_cannot_revoke() -> None:
    made = await node()
    client = await AcmeClient(made).register()
    real = x509.load_der_x509_certificate(der(await client.certificate("a.example.com")))
    forged = (
        x509.CertificateBuilder()
        .subject_name(real.subject)
        .issuer_name(real.issuer)
        .public_key(client.key.public_key())
        .serial_number(real.serial_number)
        .not_valid_before(real.not_valid_before_utc)
        .not_valid_after(real.not_valid_after_utc)
        .sign(client.key, hashes.SHA256())
    )
    client.account = ""
    with pytest.raises(AcmeProblem, match="malformed"):
        await client.ask(f"{client.directory}/revoke-cert", {"certificate": b64(forged.public_bytes(Encoding.DER))})


async def test_acme_directory_access_follows_configuration() -> None:
    made = await node({"no_store": True}, default_directory_policy="forbid")
    with pytest.raises(InvalidArgument, match="forbidden"):
        await made.ask("read", "pki/acme/directory", token="")
    client = await AcmeClient(made, "roles/r/acme").register()
    assert await client.certificate("www.example.com")
    with pytest.raises(AcmeProblem, match="accountDoesNotExist"):
        await client.ask(f"{BASE}/issuer/default/roles/r/acme/orders")
    await made.ask("update", "pki/config/acme", {"default_directory_policy": "role:r", "allowed_roles": "r"})
    by_role = await AcmeClient(made).register()
    with pytest.raises(AcmeProblem, match="rejectedIdentifier"):
        await by_role.order("www.example.org")
    await made.ask("update", "pki/config/acme", {"enabled": False})
    with pytest.raises(NotFound, match="ACME is disabled"):
        await client.order("www.example.com")


@pytest.mark.parametrize(
    "change",
    [
        {"allowed_roles": "none"},
        {"default_directory_policy": "role:none"},
        {"default_directory_policy": "open"},
        {"dns_resolver": "dns.example.com:53"},
        {"dns_resolver": "10.0.0.2"},
        {"eab_policy": "maybe"},
        {"allowed_issuers": "none"},
        {"allowed_addresses": "everywhere"},
    ],
)
async def test_wrong_configuration_is_rejected(change: dict[str, str]) -> None:
    made = await node()
    with pytest.raises(InvalidArgument):
        await made.ask("update", "pki/config/acme", change)


async def test_abandoned_validation_resumes_on_another_node_and_expired_data_is_removed(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    made = await node()
    client = await AcmeClient(made).register()
    order = await client.order("www.example.com")

    class Crash(BaseException):
        pass

    async def crash(_: Challenge) -> None:
        raise Crash

    monkeypatch.setattr(challenges, "check", crash)
    with pytest.raises(Crash):
        await client.respond(order)
    monkeypatch.setattr(challenges, "check", hosts.check)
    await client.new_nonce()
    assert (await client.ask(order["location"]))["status"] == "pending"
    made.time += challenges.ABANDONED_AFTER_S
    await work(made)
    assert (await client.ask(order["location"]))["status"] == "ready"
    made.time += 5 * 86_400
    await work(made)
    await client.new_nonce()
    with pytest.raises(AcmeProblem, match="malformed"):
        await client.ask(order["location"])
    assert (await client.ask(f"{client.directory}/orders"))["orders"] == []


async def test_an_operator_can_inspect_revoke_and_reinstate_an_account() -> None:
    made = await node()
    client = await AcmeClient(made, "roles/r/acme").register(contact=["mailto:ada@example.com"])
    await client.certificate("www.example.com")
    (account_id,) = (await made.ask("list", "pki/acme/mgmt/account/keyid"))["keys"]
    path = f"pki/acme/mgmt/account/keyid/{account_id}"
    with pytest.raises((Unauthenticated, PermissionDenied)):
        await made.ask("read", path, token="")
    account = await made.ask("read", path)
    (order,) = account["orders"]
    assert (account["contacts"], order["identifiers"]) == (["mailto:ada@example.com"], ["www.example.com"])
    assert await made.ask("read", f"pki/cert/{order['cert_serial_number']}")

    assert (await made.ask("update", path, {"status": "revoked"}))["revoked_time"]
    with pytest.raises(AcmeProblem, match="unauthorized"):
        await client.order("www.example.com")
    assert not (await made.ask("update", path, {"status": "valid"}))["revoked_time"]
    await client.order("www.example.com")

    await made.ask("update", path, {"status": "revoked"})
    await made.ask("update", "pki/tidy", {"tidy_acme": True})
    made.time += 400 * 86_400
    await work(made)
    await made.ask("update", "pki/tidy", {"tidy_acme": True})
    await work(made)
    assert (await made.ask("read", path))["status"] == "revoked", "tidy retains a revoked account"


async def node_near_issuer_expiry(remaining_s: int, behavior: str) -> CoreNode:
    aged = await node()
    issuer = await aged.ask("patch", "pki/issuer/default", {"leaf_not_after_behavior": behavior})
    expires = x509.load_pem_x509_certificate(issuer["certificate"].encode()).not_valid_after_utc
    aged.time = expires.timestamp() - remaining_s
    return aged


async def test_certificate_is_shortened_to_the_validity_of_its_issuer() -> None:
    client = await AcmeClient(await node_near_issuer_expiry(3600, "err"), "roles/r/acme").register()
    leaf, root = x509.load_pem_x509_certificates((await client.certificate("www.example.com")).encode())
    assert leaf.not_valid_after_utc == root.not_valid_after_utc


@pytest.mark.parametrize(("remaining_s", "behavior"), [(3600, "always_enforce_err"), (0, "err")])
async def test_strict_or_expired_issuer_fails_the_order(remaining_s: int, behavior: str) -> None:
    client = await AcmeClient(await node_near_issuer_expiry(remaining_s, behavior), "roles/r/acme").register()
    with pytest.raises(AcmeProblem, match="serverInternal"):
        await client.certificate("www.example.com")


async def test_expired_issuer_truncates_no_leaf_or_intermediate() -> None:
    aged = await node_near_issuer_expiry(0, "truncate")
    name = {"common_name": "a.example.com"}
    csr = (await aged.ask("update", "pki/intermediate/generate/internal", {**name, "key_type": "ec"}))["csr"]
    for path, data in (("issue/r", name), ("root/sign-intermediate", {"csr": csr})):
        with pytest.raises(InvalidArgument, match="issuer has expired"):
            await aged.ask("update", f"pki/{path}", data)


async def test_tls_alpn_is_offered_except_for_wildcards() -> None:
    client = await AcmeClient(await node(), "roles/r/acme").register()
    for host, is_offered in (("www.example.com", True), ("*.example.com", False)):
        [authorization] = (await client.order(host))["authorizations"]
        assert (
            "tls-alpn-01" in [each["type"] for each in (await client.ask(authorization))["challenges"]]
        ) is is_offered
