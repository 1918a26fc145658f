"""TLS certificate logins: trust, role constraints, revocation and rejection reasons."""

import asyncio
import subprocess
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp
from structlog.testing import capture_logs
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.inputs.client_certificates import Authority, CertificateWithKey
from support.node.core_node import CoreNode

from holdfast.auth.cert import CertMethod, crls
from holdfast.auth.cert.revocation import is_good
from holdfast.common import insecure
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Rejected, Unauthenticated

NOW = datetime.fromtimestamp(1_800_000_000, UTC)
WEB = {"token_policies": "web", "token_ttl": "20m"}


@pytest.fixture(scope="module")
def authority() -> Authority:
    return Authority(now=NOW)


async def node_with(authority: Authority, **role: Any) -> CoreNode:
    node = await CoreNode(methods=[CertMethod()]).bootstrap()
    await node.ask("update", "sys/auth/cert", {"type": "cert"})
    await node.ask("update", "auth/cert/certs/web", {"certificate": authority.pem, **WEB, **role})
    return node


async def login(node: CoreNode, held: CertificateWithKey | None, name: str = "") -> dict[str, Any]:
    chain = () if held is None else held.chain
    return await node.auth("auth/cert/login", {"name": name}, token="", certificates=chain)


async def refused(node: CoreNode, held: CertificateWithKey | None, name: str = "web") -> str:
    """Return the logged rejection reason. The caller always gets the same error."""
    with pytest.raises(Unauthenticated, match="missing, or no role accepts it"), capture_logs() as logs:
        await login(node, held, name)
    (line,) = [line for line in logs if line["event"] == "login_refused"]
    assert line["method"] == "cert"
    return str(line["reason"])


async def test_certificate_from_role_ca_gets_role_policies(authority: Authority) -> None:
    node = await node_with(authority)
    held = authority.issue()
    for name in ("", "web", "WEB"):
        found = await login(node, held, name)
        assert (found["policies"], found["lease_duration"]) == (["default", "web"], 1200)
    assert found["metadata"] == {
        "cert_name": "web",
        "common_name": "web-1",
        "serial_number": str(held.certificate.serial_number),
        "subject_key_id": x509.SubjectKeyIdentifier.from_public_key(held.key.public_key()).digest.hex(":"),
        "authority_key_id": x509.SubjectKeyIdentifier.from_public_key(authority.held.key.public_key()).digest.hex(":"),
    }
    below = Authority("Office CA", NOW, authority).issue()
    assert (await login(node, below))["entity_id"] == found["entity_id"], "the alias is the common name"


async def test_untrusted_certificate_is_rejected(authority: Authority) -> None:
    node = await node_with(authority, token_bound_cidrs="127.0.0.0/8")
    local = {"remote_address": "127.0.0.1:4000"}
    held = authority.issue()
    await node.core.handle(node.request("update", "auth/cert/login", token="", certificates=held.chain, **local))
    assert "token_bound_cidrs" in await refused(node, held)
    node = await node_with(authority)
    assert "presented no certificate" in await refused(node, None)
    assert "does not chain to a CA" in await refused(node, Authority(now=NOW).issue())
    assert "role does not exist" in await refused(node, held, "others")
    node.time += 1
    assert "has expired" in await refused(node, authority.issue(days=0))
    for_servers = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH])
    assert "client authentication" in await refused(node, authority.issue(more=[for_servers]))


@pytest.mark.parametrize(
    ("binding", "fits"),
    [
        ({"allowed_common_names": "web-*"}, {"common_name": "web-7"}),
        ({"allowed_dns_sans": "*.web.example.com,x"}, {"names": [x509.DNSName("a.web.example.com")]}),
        ({"allowed_email_sans": "*@example.com"}, {"names": [x509.RFC822Name("ada@example.com")]}),
        ({"allowed_uri_sans": "spiffe://shop/*"}, {"names": [x509.UniformResourceIdentifier("spiffe://shop/web")]}),
        ({"allowed_names": "ada@*"}, {"names": [x509.RFC822Name("ada@example.com")]}),
        ({"allowed_organizational_units": "ops"}, {"unit": "ops"}),
        (
            {"required_extensions": "1.2.3.4:prod*"},
            {"more": [x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3.4"), b"\x0c\x05prod1")]},
        ),
    ],
)
async def test_role_constraints_are_enforced(
    authority: Authority, binding: dict[str, Any], fits: dict[str, Any]
) -> None:
    node = await node_with(authority, **binding)
    ((member, _),) = binding.items()
    assert "1.2.3.4" in (reason := await refused(node, authority.issue("other"))) or member in reason
    await login(node, authority.issue(**fits))


async def test_certificate_metadata_is_stored_when_configured(authority: Authority) -> None:
    node = await node_with(authority, allowed_metadata_extensions="1.2.3.4")
    held = authority.issue(more=[x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3.4"), b"\x13\x03red")])
    for kept in (False, True):
        await node.ask("update", "auth/cert/config", {"enable_identity_alias_metadata": kept})
        found = await login(node, held)
        assert found["metadata"]["1-2-3-4"] == "red"
        entity = await node.ask("read", f"identity/entity/id/{found['entity_id']}")
        assert ("1-2-3-4" in (entity["aliases"][0]["metadata"] or {})) == kept


async def test_missing_name_does_not_match_wildcard(authority: Authority) -> None:
    node = await node_with(authority, allowed_common_names="*")
    await login(node, authority.issue())
    nameless = authority.issue("", names=[x509.DNSName("web-1")])
    assert "allowed_common_names" in await refused(node, nameless)


async def test_role_can_pin_one_certificate(authority: Authority) -> None:
    held = authority.issue()
    node = await node_with(authority, certificate=held.pem + authority.pem)
    await login(node, held)
    assert "not the role's certificate" in await refused(node, authority.issue())


async def test_renewal_rechecks_certificate_and_role(authority: Authority) -> None:
    node = await node_with(authority)
    held = authority.issue()
    token = (await login(node, held))["client_token"]

    async def renew(shown: CertificateWithKey | None) -> None:
        chain = () if shown is None else shown.chain
        await node.core.handle(node.request("update", "auth/token/renew-self", token=token, certificates=chain))

    await renew(held)
    await renew(authority.issue())  # the same client's next certificate
    for other in (None, authority.issue("web-2"), Authority(now=NOW).issue()):
        with pytest.raises(FailedPrecondition, match="client certificate"):
            await renew(other)
    await node.ask("update", "auth/cert/config", {"disable_binding": True})
    await renew(None)
    await node.ask("update", "auth/cert/config", {"disable_binding": False})
    await node.ask("update", "auth/cert/certs/web", {"allowed_common_names": "db-*"})
    with pytest.raises(FailedPrecondition, match="log in again"):
        await renew(held)
    await node.ask("delete", "auth/cert/certs/web")
    with pytest.raises(FailedPrecondition, match="log in again"):
        await renew(held)
    await node.ask("delete", "sys/auth/cert")
    with pytest.raises(Unauthenticated):
        await renew(held)


async def test_revoked_certificate_is_rejected(authority: Authority) -> None:
    node = await node_with(authority)
    taken_back, good = authority.issue("lost"), authority.issue("kept")
    office = Authority("Office CA", NOW, authority)
    await node.ask("update", "auth/cert/crls/main", {"crl": authority.revoke(taken_back, office.held)})
    shown = await node.ask("read", "auth/cert/crls/main")
    assert str(taken_back.certificate.serial_number) in shown["serials"]
    await login(node, good)
    assert "was revoked" in await refused(node, taken_back)
    assert "was revoked" in await refused(node, office.issue()), "so were those that the office has issued"
    impostor = Authority(now=NOW)  # of the same name
    await node.ask("update", "auth/cert/crls/main", {"crl": impostor.revoke()})
    assert "not signed" in await refused(node, taken_back)
    await node.ask("delete", "auth/cert/crls/main")
    await login(node, taken_back)


async def test_every_crl_applies_if_old_data_exceeds_the_limit(
    authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(crls, "LISTS_MAX", 1)
    node = await node_with(authority)
    first, second = authority.issue("first"), authority.issue("second")
    await node.ask("update", "auth/cert/crls/first", {"crl": authority.revoke(first)})
    await node.ask("update", "auth/cert/crls/second", {"crl": authority.revoke(second)})
    monkeypatch.setattr(crls.LISTS, "_count_max", 1)
    assert "was revoked" in await refused(node, first)
    assert "was revoked" in await refused(node, second)


async def test_concurrent_writes_do_not_exceed_the_crl_limit(
    authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(crls.LISTS, "_count_max", 3)
    node = await node_with(authority)
    node.consensus.commit_turns = 50
    crl = {"crl": authority.revoke(authority.issue("first"))}
    writes = [node.ask("update", f"auth/cert/crls/{number}", crl) for number in range(6)]
    results = await asyncio.gather(*writes, return_exceptions=True)
    assert sum(isinstance(result, FailedPrecondition) for result in results) == 3
    assert len((await node.ask("list", "auth/cert/crls/"))["keys"]) == 3


async def test_expired_crl_rejects_logins_when_configured(authority: Authority) -> None:
    node = await node_with(authority)
    held, old = authority.issue(), authority.revoke(days=0)
    node.time += 3600
    await node.ask("update", "auth/cert/crls/main", {"crl": old})
    await login(node, held)
    await node.ask("update", "auth/cert/crls/main", {"crl": old, "fail_open": False})
    assert "past its next update" in await refused(node, held)


@pytest.mark.parametrize("fail_open", [None, True])
async def test_fetched_crl_is_used_for_24_hours_after_its_next_update(
    authority: Authority, fail_open: bool | None
) -> None:
    node = await node_with(authority)
    other = Authority("Other", datetime.fromtimestamp(node.time, UTC))
    await node.ask("update", "auth/cert/certs/other", {"certificate": other.pem})
    held, crl = authority.issue(), authority.revoke(days=0)
    with stub_http_server(lambda _: (200, crl.encode())) as url:
        await node.ask("update", "auth/cert/crls/main", {"url": url, "fail_open": fail_open})
        node.time += 23 * 3600
        await node.periodic_work(CertMethod()).step()
    assert (await node.ask("read", "auth/cert/crls/main"))["fail_open"] is fail_open
    await login(node, held)
    node.time += 2 * 3600
    if fail_open:
        await login(node, held)
    else:
        assert "over 24 hours past" in await refused(node, held)
    await node.auth("auth/cert/login", {"name": "other"}, token="", certificates=other.issue().chain)


async def test_crl_is_fetched_from_url_and_refreshed(authority: Authority) -> None:
    held = authority.issue()
    said = [authority.revoke()]
    with stub_http_server(lambda _: (200, said[0].encode())) as url:
        node = await node_with(authority)
        await node.ask("update", "auth/cert/crls/main", {"url": url})
        assert (await node.ask("read", "auth/cert/crls/main"))["cdp"]["url"] == url
        await login(node, held)
        said[0] = authority.revoke(held)
        work = node.periodic_work(CertMethod())
        await work.step()
        await login(node, held)
        node.time += 3601
        await work.step()
        assert "was revoked" in await refused(node, held)
        node.time += 3601
        said[0] = "none"
        await work.step()
        assert "was revoked" in await refused(node, held), "a list that cannot be read takes no other's place"


async def test_crl_is_refreshed_although_its_last_fetch_is_in_the_future(authority: Authority) -> None:
    held = authority.issue()
    served = [authority.revoke()]
    with stub_http_server(lambda _: (200, served[0].encode())) as url:
        node = await node_with(authority)
        node.time += 7200
        await node.ask("update", "auth/cert/crls/main", {"url": url})
        node.time -= 7200
        served[0] = authority.revoke(held)
        await node.periodic_work(CertMethod()).step()
        assert "was revoked" in await refused(node, held)


async def test_hanging_crl_fetch_does_not_block_others(authority: Authority) -> None:
    held = authority.issue()
    said = {"/a": authority.revoke(), "/b": authority.revoke()}
    with stub_http_server(lambda asked: (200, said[asked.path].encode())) as url:
        node = await node_with(authority)
        for name in ("a", "b"):
            await node.ask("update", f"auth/cert/crls/{name}", {"url": f"{url}/{name}"})
        work = node.periodic_work(CertMethod())
        await work.step()
        for broken, good in (("/a", "/b"), ("/b", "/a")):
            said |= {broken: "none", good: authority.revoke(held)}
            node.time += 3601
            await work.step()
            assert "was revoked" in await refused(node, held)
            said |= {"/a": authority.revoke(), "/b": authority.revoke()}
            node.time += 3601
            for _ in range(3):
                await work.step()
            await login(node, held)


async def test_older_crl_does_not_replace_newer() -> None:
    authority = Authority(now=NOW)
    held, older = authority.issue(), authority.revoke()
    said = [older]
    authority.now += timedelta(days=1)
    newer = authority.revoke(held)
    with stub_http_server(lambda _: (200, said[0].encode())) as url:
        node = await node_with(authority)
        await node.ask("update", "auth/cert/crls/main", {"url": url})
        work = node.periodic_work(CertMethod())
        await work.step()
        for shown in (newer, older):
            said[0] = shown
            node.time += 3601
            await work.step()
            assert "was revoked" in await refused(node, held)


@pytest.mark.parametrize("with_root", [False, True])
async def test_revoked_intermediate_in_role_rejects_logins(authority: Authority, with_root: bool) -> None:
    office = Authority("Office CA", NOW, authority)
    node, held = await node_with(office, certificate=office.pem + (authority.pem if with_root else "")), office.issue()
    await node.ask("update", "auth/cert/crls/main", {"crl": authority.revoke()})
    await login(node, held)
    await node.ask("update", "auth/cert/crls/main", {"crl": authority.revoke(office.held)})
    assert "was revoked" in await refused(node, held)


@pytest.mark.parametrize(("name", "intermediate"), [("Other CA", False), ("Example CA", False), ("Other CA", True)])
async def test_a_fetched_crl_of_another_ca_replaces_nothing(
    authority: Authority, name: str, intermediate: bool
) -> None:
    issuer = Authority("Office CA", NOW, authority) if intermediate else authority
    held = issuer.issue()
    served = [issuer.revoke(held)]
    with stub_http_server(lambda _: (200, served[0].encode())) as url:
        node = await node_with(authority)
        await node.ask("update", "auth/cert/crls/main", {"url": url})
        work = node.periodic_work(CertMethod())
        await work.step()
        served[0] = Authority(name, NOW).revoke()
        node.time += 3601
        await work.step()
        assert "was revoked" in await refused(node, held)


def test_ocsp_response_for_another_ca_is_ignored() -> None:
    authority, other, responder = Authority(), Authority("Other CA"), Authority("Responder")
    held, now, found = authority.issue(), datetime.now(UTC), []
    for issuer in (authority, other):
        made = ocsp.OCSPResponseBuilder().add_response(
            held.certificate, issuer.held.certificate, hashes.SHA256(), ocsp.OCSPCertStatus.GOOD, now, None, None, None
        )
        made = made.responder_id(ocsp.OCSPResponderEncoding.HASH, responder.held.certificate)
        answer = made.sign(responder.held.key, hashes.SHA256()).public_bytes(Encoding.DER)
        chain, trusted = (held.certificate, authority.held.certificate), (responder.held.certificate,)
        with stub_http_server(lambda _, answer=answer: (200, answer)) as url:
            try:
                found.append(is_good(*chain, url, trusted, now, 0))
            except Rejected as error:
                found.append(error.message)
    assert found == [True, "the response of the OCSP server does not cover the certificate"]


def ocsp_answers(
    authority: Authority, folder: Path, *, good: Sequence[CertificateWithKey], revoked: Sequence[CertificateWithKey]
) -> Any:
    """Run OpenSSL's OCSP responder for these certificates."""
    (folder / "ca.pem").write_text(authority.pem)
    (folder / "ca.key").write_text(authority.held.key_pem)
    (folder / "index.txt").write_text(
        "".join(f"V\t350101000000Z\t\t{one.certificate.serial_number:X}\tunknown\t/CN=x\n" for one in good)
        + "".join(
            f"R\t350101000000Z\t250101000000Z\t{one.certificate.serial_number:X}\tunknown\t/CN=x\n" for one in revoked
        )
    )
    command = "openssl ocsp -index index.txt -CA ca.pem -rsigner ca.pem -rkey ca.key -reqin asked -respout said"

    def answer(asked: ReceivedRequest) -> tuple[int, bytes]:
        (folder / "asked").write_bytes(asked.body)
        subprocess.run(command.split(), cwd=folder, check=True, capture_output=True, timeout=30)
        return 200, (folder / "said").read_bytes()

    return answer


@pytest.mark.requires("openssl")
async def test_ocsp_is_queried_and_fails_closed_when_configured(tmp_path: Path) -> None:
    authority = Authority()
    held, lost, unknown = (authority.issue() for _ in range(3))
    with stub_http_server(ocsp_answers(authority, tmp_path, good=[held], revoked=[lost])) as url:
        role = {"certificate": authority.pem, "ocsp_enabled": True, "ocsp_servers_override": url}
        node = await node_with(authority, **role)
        node.time = datetime.now(UTC).timestamp()
        await login(node, held)
        assert "was revoked" in await refused(node, lost)
        assert "does not know" in await refused(node, unknown)
        await node.ask("update", "auth/cert/certs/web", {"ocsp_fail_open": True})
        await login(node, unknown)
        assert "was revoked" in await refused(node, lost)
        await node.ask("update", "auth/cert/certs/web", {"ocsp_fail_open": False})
        node.time += 2 * 3600
        assert "too old" in await refused(node, held), "the answer does not say how long it counts"
        await node.ask("update", "auth/cert/certs/web", {"ocsp_fail_open": True})
    await login(node, held)
    await node.ask("update", "auth/cert/certs/web", {"ocsp_fail_open": False})
    assert "cannot be reached" in await refused(node, held)


@pytest.mark.parametrize(
    ("role", "field"),
    [
        ({"certificate": ""}, "certificate"),
        ({"certificate": "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----"}, "certificate"),
        ({"ocsp_servers_override": "http://"}, "ocsp_servers_override"),
    ],
)
async def test_invalid_role_is_rejected(authority: Authority, role: dict[str, Any], field: str) -> None:
    with pytest.raises(InvalidArgument) as wrong:
        await node_with(authority, **role)
    assert wrong.value.field == field


async def test_renewal_without_binding_fails_after_the_certificate_is_revoked(authority: Authority) -> None:
    node = await node_with(authority)
    await node.ask("update", "auth/cert/config", {"disable_binding": True})
    lost = authority.issue("lost")
    revoked, valid = [(await login(node, held))["client_token"] for held in (lost, authority.issue("valid"))]
    await node.ask("update", "auth/cert/crls/other", {"crl": Authority("Other CA", NOW).revoke(lost)})
    await node.ask("update", "auth/token/renew-self", token=revoked)
    await node.ask("update", "auth/cert/crls/main", {"crl": authority.revoke(lost)})
    await node.ask("update", "auth/token/renew-self", token=valid)
    with pytest.raises(FailedPrecondition, match="was revoked"):
        await node.ask("update", "auth/token/renew-self", token=revoked)


async def test_renewal_needs_the_same_key_if_insecure_settings_are_forbidden(
    authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = await node_with(authority)
    held = authority.issue()
    token = (await login(node, held))["client_token"]
    monkeypatch.setattr(insecure, "is_forbidden", lambda: True)
    assert await node.auth("auth/token/renew-self", {}, token=token, certificates=held.chain)
    with pytest.raises(FailedPrecondition, match="client certificate"):
        await node.auth("auth/token/renew-self", {}, token=token, certificates=authority.issue().chain)


async def test_common_name_may_have_any_space_but_no_control_character(authority: Authority) -> None:
    node = await node_with(authority)
    assert (await login(node, authority.issue("a\u3000b")))["metadata"]["common_name"] == "a\u3000b"
    assert "control characters" in await refused(node, authority.issue("a\x1bb"))
