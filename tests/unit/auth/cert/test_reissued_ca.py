"""A CRL applies to the certificates of the CA that signed it, whatever its key identifier is."""

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.name import _ASN1Type
from support.fakes.stub_http_server import stub_http_server
from support.inputs.client_certificates import DAY, Authority
from support.node.attention import edit_mount
from support.node.core_node import CoreNode

from holdfast.auth.cert import CertMethod, crls
from holdfast.proto.errors import FailedPrecondition, Unauthenticated

PRINTABLE_NAME = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "Example CA", _ASN1Type.PrintableString)])


async def node_and_root():
    node = await CoreNode(methods=[CertMethod()]).bootstrap()
    await node.ask("update", "sys/auth/cert", {"type": "cert"})
    return node, Authority(now=node.runtime.now())


def crl_of(ca, *revoked, key_id=b"reissued", name=None, number=None):
    entries = [x509.RevokedCertificateBuilder(one.certificate.serial_number, ca.now).build() for one in revoked]
    issuer = name or ca.held.certificate.subject
    builder = x509.CertificateRevocationListBuilder(issuer, ca.now, ca.now + DAY, revoked_certificates=entries)
    builder = builder.add_extension(x509.AuthorityKeyIdentifier(key_id, None, None), critical=False)
    if number is not None:
        builder = builder.add_extension(x509.CRLNumber(number), critical=False)
    return builder.sign(ca.held.key, hashes.SHA256()).public_bytes(Encoding.PEM).decode()


async def configure(node, trusted, **crl):
    await node.ask("update", "auth/cert/certs/web", {"certificate": trusted.pem})
    await node.ask("update", "auth/cert/crls/main", crl)


async def log_in(node, chain):
    """Return a token, or None if the login is rejected."""
    try:
        return (await node.auth("auth/cert/login", token="", certificates=chain))["client_token"]
    except Unauthenticated:
        return None


async def refresh(node):
    node.time += crls.FETCH_S
    await node.periodic_work(CertMethod()).step()


@pytest.mark.parametrize("sends_root", [False, True])
@pytest.mark.parametrize(
    ("trusted", "revoked"),
    [("root", "leaf"), ("root", "office"), ("office", "leaf"), ("office", "office"), ("leaf", "leaf")],
)
async def test_revocation_applies_at_each_place_in_the_chain(trusted, revoked, sends_root):
    node, root = await node_and_root()
    office = Authority("Office CA", root.now, root)
    certificates = {"root": root.held, "office": office.held, "leaf": office.issue()}
    signer = office if revoked == "leaf" else root
    chain = certificates["leaf"].chain[: 3 if sends_root else 2 if trusted == "root" else 1]
    await configure(node, certificates[trusted], crl=crl_of(signer))
    assert await log_in(node, chain)
    await configure(node, certificates[trusted], crl=crl_of(signer, certificates[revoked]))
    assert not await log_in(node, chain)


async def test_revocation_applies_if_the_name_has_another_string_type():
    node, root = await node_and_root()
    client = root.issue()
    await configure(node, root, crl=crl_of(root, client, name=PRINTABLE_NAME))
    assert not await log_in(node, client.chain)


async def test_overdue_crl_of_a_reissued_ca_fails_closed():
    node, root = await node_and_root()
    await configure(node, root, crl=crl_of(root), fail_open=False)
    node.time += 2 * DAY.total_seconds()
    assert not await log_in(node, root.issue().chain)


@pytest.mark.parametrize("disable_binding", [False, True])
async def test_only_the_signing_ca_ends_logins_and_renewals(disable_binding):
    node, root = await node_and_root()
    client = root.issue()
    await node.ask("update", "auth/cert/config", {"disable_binding": disable_binding})
    await configure(node, root, crl=crl_of(Authority(now=root.now), client))
    token = await log_in(node, client.chain)
    await node.auth("auth/token/renew-self", token=token, certificates=client.chain)
    await configure(node, root, crl=crl_of(root, client))
    with pytest.raises(FailedPrecondition, match="log in again"):
        await node.auth("auth/token/renew-self", token=token, certificates=client.chain)


async def test_unverified_ca_from_the_client_does_not_exempt_it():
    node, root = await node_and_root()
    client = root.issue()
    await configure(node, client, crl=crl_of(Authority(now=root.now), client))
    assert not await log_in(node, client.chain)
    await node.ask("update", "auth/cert/certs/web", {"certificate": client.pem + root.pem})
    assert await log_in(node, client.chain)


@pytest.mark.parametrize("name", [None, PRINTABLE_NAME], ids=["same name", "other string type"])
async def test_refresh_follows_a_reissued_ca(name):
    node, root = await node_and_root()
    client = root.issue()
    served = [crl_of(root, key_id=b"first")]
    with stub_http_server(lambda _: (200, served[-1].encode())) as url:
        await configure(node, root, url=url)
        served.append(crl_of(root, client, name=name))
        await refresh(node)
    assert not await log_in(node, client.chain)
    async with edit_mount(node, "auth/cert/") as view:
        assert (await crls.LISTS.load(view, "main")).key_id == b"first", "earlier releases match by it"


@pytest.mark.parametrize("is_in_role", [False, True])
async def test_refresh_keeps_the_crl_if_another_key_signed_the_new_one(is_in_role):
    node, root = await node_and_root()
    office = Authority("Office CA", root.now, root)
    client = office.issue()
    served = [office.revoke(client)]
    with stub_http_server(lambda _: (200, served[-1].encode())) as url:
        await configure(node, office if is_in_role else root, url=url)
        served.append(crl_of(Authority("Office CA", root.now)))
        await refresh(node)
    assert not await log_in(node, client.chain)


@pytest.mark.parametrize("disable_binding", [False, True])
async def test_refresh_adds_the_revocations_of_a_reissued_ca_that_no_role_has(disable_binding):
    node, root = await node_and_root()
    await node.ask("update", "auth/cert/config", {"disable_binding": disable_binding})
    office = Authority("Office CA", root.now, root)
    clients = [office.issue(), office.issue()]
    served = [office.revoke()]
    with stub_http_server(lambda _: (200, served[-1].encode())) as url:
        await configure(node, root, url=url)
        for count, client in enumerate(clients, 1):
            token = await log_in(node, client.chain)
            assert token
            served.append(crl_of(office, *clients[:count]))
            await refresh(node)
            assert not await log_in(node, client.chain)
            with pytest.raises(FailedPrecondition, match="log in again"):
                await node.auth("auth/token/renew-self", token=token, certificates=client.chain)
    await configure(node, root, crl=office.revoke())
    assert await log_in(node, clients[0].chain)


async def test_unverified_crl_of_another_key_rejects_no_login():
    node, root = await node_and_root()
    office = Authority("Office CA", root.now, root)
    client = office.issue()
    served = [office.revoke()]
    with stub_http_server(lambda _: (200, served[-1].encode())) as url:
        await configure(node, root, url=url)
        served.append(crl_of(Authority("Office CA", root.now), client))
        await refresh(node)
    assert await log_in(node, client.chain)
    await node.ask("delete", "auth/cert/crls/main")
    async with edit_mount(node, "auth/cert/") as view:
        assert not await view.list("unverified", limit=1)


@pytest.mark.parametrize("is_ca_in_chain", [False, True])
@pytest.mark.parametrize("days_ahead", [0, 300])
async def test_forged_crl_undoes_no_revocation_if_no_role_has_the_ca(is_ca_in_chain, days_ahead):
    node, root = await node_and_root()
    office = Authority("Office CA", root.now, root)
    teams = [Authority(f"Team {number}", root.now, office) for number in range(3)]
    trusted = root.pem if is_ca_in_chain else "".join(team.pem for team in teams)
    chains = [team.issue().chain[: 3 if is_ca_in_chain else 1] for team in teams]
    revoked = [team.held for team in teams]
    served = [crl_of(office, revoked[0])]

    async def serve(crl):
        served.append(crl)
        await refresh(node)
        return [bool(await log_in(node, chain)) for chain in chains]

    with stub_http_server(lambda _: (200, served[-1].encode())) as url:
        await node.ask("update", "auth/cert/certs/web", {"certificate": trusted})
        await node.ask("update", "auth/cert/crls/main", {"url": url})
        assert await serve(crl_of(office, *revoked[:2])) == [False, False, True]
        assert await serve(crl_of(Authority("Office CA", root.now + days_ahead * DAY))) == [False, False, True]
        assert await serve(crl_of(office, *revoked)) == [False, False, False]


@pytest.mark.parametrize("is_genuine", [False, True])
async def test_only_a_genuine_unverified_crl_ends_an_overdue_one(is_genuine):
    node, root = await node_and_root()
    office = Authority("Office CA", root.now, root)
    client = office.issue()
    served = [crl_of(office)]
    with stub_http_server(lambda _: (200, served[-1].encode())) as url:
        await configure(node, root, url=url, fail_open=False)
        node.time += DAY.total_seconds()
        office.now += DAY
        served.append(crl_of(office if is_genuine else Authority("Office CA", office.now)))
        await refresh(node)
    assert bool(await log_in(node, client.chain)) == is_genuine


@pytest.mark.parametrize(("before", "after"), [("office", "office"), ("root", "root"), ("root", "office")])
async def test_crl_dated_by_a_wrong_clock_blocks_no_later_revocation(before, after):
    node, root = await node_and_root()
    office = Authority("Office CA", root.now, root)
    trusted = {"root": root, "office": office}
    client = office.issue()
    served = [crl_of(office)]

    async def serve_after(days, *revoked):
        node.time += days * DAY.total_seconds()
        office.now += days * DAY
        served.append(crl_of(office, *revoked))
        await refresh(node)

    with stub_http_server(lambda _: (200, served[-1].encode())) as url:
        await configure(node, trusted[before], url=url)
        await serve_after(300)
        await node.ask("update", "auth/cert/certs/web", {"certificate": trusted[after].pem})
        await serve_after(-300, client)
    assert await log_in(node, office.issue().chain)
    assert not await log_in(node, client.chain)


@pytest.mark.parametrize("number", [1, 3])
async def test_crl_number_decides_whether_a_crl_ahead_of_the_clock_loses_a_revocation(number):
    node, root = await node_and_root()
    client = root.issue()
    dated_earlier = crl_of(root, number=number)
    root.now += DAY
    served = [crl_of(root, client, number=2)]
    with stub_http_server(lambda _: (200, served[-1].encode())) as url:
        await configure(node, root, url=url)
        served.append(dated_earlier)
        await refresh(node)
    assert bool(await log_in(node, client.chain)) == (number == 3)
