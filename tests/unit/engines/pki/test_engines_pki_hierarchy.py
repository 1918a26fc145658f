"""Chains, key links and URLs do not depend on the order of writes."""

import itertools

import msgspec
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.name import _ASN1Type
from support.ca_histories.material import Party, name_of
from support.ca_histories.verifiers import VALID, verify
from support.node.attention import edit_mount
from support.node.pki import WEB, crl, empty_pki, import_ca, issued, pki, run_periodic_work

from holdfast.engines.pki import records
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

ROOT = Party(name_of("Root"), 1_800_000_000)


async def issue(node):
    return await node.ask("update", "pki/issue/r", {"common_name": "a.example.com"})


async def test_renewed_parent_gives_the_same_valid_chain_in_any_order():
    parent = ROOT.child("Parent")
    issuing = ROOT.child("Issuing")
    pems = (ROOT.sign(parent, days=-1).pem, ROOT.sign(parent).pem, parent.sign(issuing).pem, issuing.key_pem)
    chains = set()
    for order in itertools.permutations(pems):
        node = await empty_pki()
        for pem in order:
            await node.ask("update", "pki/config/ca", {"pem_bundle": pem})
        leaf = await issue(node)
        assert verify(leaf["certificate"], [ROOT.root.pem], node.time, leaf["ca_chain"]) == VALID
        chains.add(tuple(leaf["ca_chain"]))
        with pytest.raises(FailedPrecondition):
            await node.ask("delete", "pki/key/default")
    assert [len(chain) for chain in chains] == [3]


async def test_cross_signed_root_serves_the_clients_of_both_roots():
    node = await empty_pki()
    new = ROOT.child("New")
    issuing = ROOT.child("Issuing")
    await import_ca(node, new.sign(issuing).pem, issuing.key_pem, new.root.pem, ROOT.root.pem, ROOT.sign(new).pem)
    leaf = await issue(node)
    for ca in (ROOT, new):
        assert verify(leaf["certificate"], [ca.root.pem], node.time, leaf["ca_chain"]) == VALID
    await node.ask("patch", "pki/issuer/default", {"manual_chain": "self"})
    await run_periodic_work(node)
    assert len((await issue(node))["ca_chain"]) == 1
    await node.ask("patch", "pki/issuer/default", {"manual_chain": []})
    assert (await issue(node))["ca_chain"] == leaf["ca_chain"]


async def test_imported_chain_keeps_a_certificate_that_is_not_an_issuer():
    node = await empty_pki()
    issuing = ROOT.child("Issuing")
    await import_ca(node, ROOT.sign(issuing).pem, issuing.key_pem)
    async with edit_mount(node, "pki/") as view:
        issuer_id, issuer = await records.resolve_issuer(view, "default")
        chain = (*issuer.chain, ROOT.root.certificate.public_bytes(Encoding.DER))
        records.save(view, f"issuers/{issuer_id}", msgspec.structs.replace(issuer, chain=chain))
    await node.ask("patch", "pki/issuer/default", {"issuer_name": "renamed"})
    assert len((await issue(node))["ca_chain"]) == 2


async def test_issuer_with_templating_and_no_urls_uses_those_of_the_mount():
    node = await pki()
    await node.ask("update", "pki/config/urls", {"ocsp_servers": "http://ca.test/ocsp"})
    await node.ask("update", "pki/issuer/default", {"enable_aia_url_templating": True})
    assert b"http://ca.test/ocsp" in (await issued(node)).tbs_certificate_bytes


@pytest.mark.parametrize(
    ("path", "data"),
    [
        ("config/urls", {"ocsp_servers": "{{unknown}}/ocsp", "enable_templating": True}),
        ("issuer/default", {"ocsp_servers": "{{unknown}}/ocsp", "enable_aia_url_templating": True}),
    ],
)
async def test_template_that_would_not_be_expanded_is_rejected(path, data):
    node = await pki()
    with pytest.raises(InvalidArgument, match="would not be expanded"):
        await node.ask("update", f"pki/{path}", data)


@pytest.mark.parametrize(
    ("operation", "path", "switch"),
    [("update", "pki/config/urls", "enable_templating"), ("patch", "pki/issuer/default", "enable_aia_url_templating")],
)
async def test_template_is_accepted_before_templating_is_enabled_but_reaches_no_certificate(operation, path, switch):
    node = await pki()
    await node.ask("update", "pki/config/cluster", {"path": "http://ca.test"})
    [warning] = (await node.respond(operation, path, {"ocsp_servers": "{{cluster_path}}/ocsp"})).warnings
    assert f"would not be expanded: set {switch}=true" in warning
    with pytest.raises(InvalidArgument, match="unexpanded template"):
        await issued(node)
    assert not (await node.respond(operation, path, {switch: True})).warnings
    assert b"http://ca.test/ocsp" in (await issued(node)).tbs_certificate_bytes


@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
async def test_replace_selects_the_rotated_root():
    node = await pki()
    request = {"common_name": "Next", "key_type": "ec"}
    rotated = await node.ask("update", "pki/root/rotate/internal", request)
    assert (await node.ask("update", "pki/root/replace"))["default"] == rotated["issuer_id"]
    assert "has no name" in (await node.respond("update", "pki/root/rotate/internal", request)).warnings[-1]


async def test_retired_issuer_has_a_crl_while_its_reissue_signs_them():
    node = await empty_pki()
    retired = await import_ca(node, ROOT.bundle)
    await node.ask("patch", f"pki/{retired}", {"usage": "read-only"})
    with pytest.raises(NotFound):
        await crl(node)
    await import_ca(node, ROOT.sign(ROOT, key_id=b"another").pem)
    assert verify(ROOT.issue().pem, [ROOT.root.pem], node.time, crls=[await crl(node)]) == VALID


async def test_default_follows_only_a_single_new_issuer():
    node = await pki()
    before = await node.ask("update", "pki/config/issuers", {"default_follows_latest_issuer": True})
    await import_ca(node, ROOT.child("First").bundle, ROOT.child("Second").bundle)
    assert await node.ask("read", "pki/config/issuers") == before
    await import_ca(node, ROOT.bundle, ROOT.child("Keyless").root.pem)
    assert (await issued(node)).issuer == ROOT.subject


@pytest.mark.vault_mode(False)
async def test_prefixed_extended_key_usage_is_ignored():
    node = await pki({**WEB, "ext_key_usage": "ExtKeyUsageOCSPSigning"})
    usages = (await issued(node)).extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert x509.ExtendedKeyUsageOID.OCSP_SIGNING not in usages


async def assert_only_permitted_names_are_issued(node):
    await issue(node)
    with pytest.raises(InvalidArgument, match="name constraints"):
        await node.ask("update", "pki/issue/r", {"common_name": "b.example.com"})


async def test_constraints_of_a_cross_certificate_apply_if_a_manual_chain_lists_it_first():
    node = await empty_pki()
    parent = ROOT.child("Parent")
    issuing = ROOT.child("Issuing")
    await import_ca(node, parent.sign(issuing).pem, issuing.key_pem)
    paths = [await import_ca(node, ca.pem) for ca in (ROOT.sign(parent, domain="a.example.com"), parent.root)]
    leaf = await node.ask("update", "pki/issue/r", {"common_name": "b.example.com"})
    assert verify(leaf["certificate"], [parent.root.pem], node.time, leaf["ca_chain"]) == VALID
    manual = ["self", *(path.removeprefix("issuer/") for path in paths)]
    await node.ask("patch", "pki/issuer/default", {"manual_chain": manual})
    await assert_only_permitted_names_are_issued(node)


async def test_constraints_of_a_cross_certificate_apply_once_the_root_has_expired():
    node = await empty_pki()
    parent = ROOT.child("Parent")
    issuing = ROOT.child("Issuing")
    parents = (ROOT.sign(parent, domain="a.example.com").pem, parent.sign(parent, days=-1).pem)
    await import_ca(node, parent.sign(issuing).pem, issuing.key_pem, *parents)
    await assert_only_permitted_names_are_issued(node)


async def test_constraints_apply_if_a_manual_parent_has_another_string_type():
    node = await empty_pki()
    issuing = ROOT.child("Issuing")
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "Root", _ASN1Type.PrintableString)])
    reissued = Party(name, ROOT.now, ROOT.key)
    await import_ca(node, ROOT.sign(issuing).pem, issuing.key_pem)
    parent = await import_ca(node, reissued.sign(reissued, domain="a.example.com").pem)
    await node.ask("patch", "pki/issuer/default", {"manual_chain": ["self", parent.removeprefix("issuer/")]})
    await assert_only_permitted_names_are_issued(node)
