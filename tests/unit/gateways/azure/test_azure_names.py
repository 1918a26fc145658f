"""Names in the Azure API: letter case, key operations without a version, and certificate subjects."""

import asyncio
import base64
from typing import Any

import pytest
from cryptography import x509
from support.clients.azure_in_process import new_vault

from holdfast.core.plugin.helpers.spellings import match_any_case
from holdfast.proto.errors import AlreadyExists

EC_KEY = {"kty": "EC", "crv": "P-256"}
DIGEST = {"alg": "ES256", "value": "A" * 43}


def certificate(subject: str = "CN=a") -> dict[str, Any]:
    return {"policy": {"issuer": {"name": "Self"}, "key_props": EC_KEY, "x509_props": {"subject": subject}}}


async def test_every_secret_operation_uses_the_stored_name() -> None:
    azure = await new_vault()
    await azure.ok("PUT", "/secrets/DbPassword", {"value": "1"})
    assert "/secrets/DbPassword/" in (await azure.ok("PUT", "/secrets/dbpassword", {"value": "2"}))["id"]
    assert (await azure.ok("GET", "/secrets/DBPASSWORD"))["value"] == "2"
    assert len((await azure.ok("GET", "/secrets/dbpassword/versions"))["value"]) == 2
    await azure.ok("PATCH", "/secrets/dbpassword", {"contentType": "text"})
    await azure.ok("POST", "/secrets/dbpassword/backup")
    await azure.ok("DELETE", "/secrets/dbpassword")
    assert (await azure("PUT", "/secrets/dbpassword", {"value": "3"}))[0] == 409, "the deleted secret has the name"
    await azure.ok("GET", "/deletedsecrets/dbpassword")
    await azure.ok("POST", "/deletedsecrets/dbpassword/recover")
    assert (await azure.node.ask("list", "secret/metadata"))["keys"] == ["DbPassword"]
    await azure.store("Team/Db/Password", "team/other")
    assert (await azure.ok("GET", "/secrets/team%2Fdb%2Fpassword"))["value"] == "Team/Db/Password"


async def test_new_secret_cannot_hide_that_of_a_certificate() -> None:
    azure = await new_vault()
    await azure.ok("POST", "/certificates/WebCert/create", certificate())
    for name in ("WebCert", "webcert"):
        status, response = (await azure("PUT", f"/secrets/{name}", {"value": "1"}))[:2]
        assert (status, "belongs to the certificate" in response["error"]["message"]) == (403, True)
        assert (await azure.ok("GET", f"/secrets/{name}"))["managed"]
    await azure.store("WebCert")
    await azure.ok("PUT", "/secrets/WebCert", {"value": "a stored secret stays writable"})


async def test_keys_certificates_and_issuers_use_the_stored_name() -> None:
    azure = await new_vault()
    await azure.ok("POST", "/keys/AppKey/create", EC_KEY)
    assert "/keys/AppKey/" in (await azure.ok("POST", "/keys/appkey/create", EC_KEY))["key"]["kid"]
    await azure.ok("POST", "/certificates/WebCert/create", certificate())
    await azure.ok("POST", "/certificates/webcert/create", certificate())
    await azure.ok("PUT", "/certificates/issuers/MyCa", {"provider": "a"})
    assert (await azure.ok("PUT", "/certificates/issuers/myca", {"provider": "b"}))["id"].endswith("/MyCa")
    assert len((await azure.ok("GET", "/certificates/WEBCERT/versions"))["value"]) == 2
    for path in ("keys/appkey", "keys/appkey/versions", "keys/appkey/rotationpolicy", "certificates/issuers/MYCA"):
        await azure.ok("GET", f"/{path}")
    for kind in ("keys", "secrets", "certificates"):
        await azure.ok("GET", f"/{kind}/webcert")
    for name in ("appkey", "webcert"):
        await azure.ok("POST", f"/keys/{name}//sign", DIGEST)
    assert (await azure("POST", "/keys/webcert/create", EC_KEY))[0] == 403, "the certificate has the name"
    assert (await azure("POST", "/certificates/appkey/create", certificate()))[0] == 409, "the key has the name"
    for kind, name in (("keys", "appkey"), ("certificates", "webcert")):
        await azure.ok("DELETE", f"/{kind}/{name}")
        await azure.ok("DELETE", f"/deleted{kind}/{name}")


async def test_an_exact_match_wins_and_costs_one_request() -> None:
    azure = await new_vault()
    await azure.store("Db", "db")
    for name in ("Db", "db"):
        azure.core_paths.clear()
        assert (await azure.ok("GET", f"/secrets/{name}"))["value"] == name
        assert azure.core_paths == [f"secret/data/{name}"]
    assert "/secrets/db/" in (await azure.ok("PUT", "/secrets/db", {"value": "new"}))["id"]
    only_other = await azure.token({"secret/data/Db": ["read"]})
    assert (await azure("GET", "/secrets/db", token=only_other))[0] == 403


async def test_an_ambiguous_name_is_rejected() -> None:
    azure = await new_vault()
    await azure.store("Db", "db")
    for method in ("GET", "PUT", "DELETE"):
        status, response = await azure(method, "/secrets/DB", {"value": "new"})
        assert (status, "ambiguous" in response["error"]["message"]) == (409, True)
    assert sorted((await azure.node.ask("list", "secret/metadata"))["keys"]) == ["Db", "db"]


async def test_policies_apply_to_the_stored_name() -> None:
    azure = await new_vault()
    await azure.store("DbPassword")
    reader = await azure.token({"secret/data/DbPassword": ["read"]})
    assert (await azure.ok("GET", "/secrets/dbpassword", token=reader))["value"] == "DbPassword"
    assert (await azure("PUT", "/secrets/dbpassword", {"value": "new"}, reader))[0] == 403
    excluded = await azure.token({"secret/*": ["create", "read", "update"], "secret/data/DbPassword": ["deny"]})
    assert (await azure("GET", "/secrets/dbpassword", token=excluded))[0] == 404
    assert (await azure("PUT", "/secrets/dbpassword", {"value": "new"}, excluded))[0] == 403
    assert (await azure.node.ask("list", "secret/metadata"))["keys"] == ["DbPassword"]


async def test_a_caller_without_rights_cannot_tell_which_spellings_exist() -> None:
    azure = await new_vault()
    tokens = [await azure.token({"other/*": ["read"]}), await azure.token({"secret/+/db": ["read", "delete"]})]
    lookup = {"requests": [f"{operation} secret/data/db" for operation in ("read", "create", "delete")]}

    async def responses() -> list[Any]:
        methods = ("GET", "PUT", "PATCH", "DELETE")
        seen = [await azure(method, "/secrets/db", {"value": "x"}, token) for token in tokens for method in methods]
        return seen + [await azure.node.ask("read", "sys/internal/stored-name", lookup, token=t) for t in tokens]

    before = await responses()
    for name in ("Db", "DB"):
        await azure.store(name)
        assert await responses() == before


async def test_a_lookup_that_includes_an_allowed_name_reveals_no_other_name() -> None:
    azure = await new_vault()
    await azure.store("Mine")
    token = await azure.token({"secret/data/Mine": ["read"]})
    lookups = [{"requests": ["read secret/data/mine", f"{verb} secret/data/other"]} for verb in ("read", "create")]
    for name in ("unrelated", "Other", "other"):
        await azure.store(name)
        for lookup in lookups:
            assert await azure.node.ask("read", "sys/internal/stored-name", lookup, token=token) == {"name": "Mine"}


async def test_a_denied_token_cannot_capture_a_secret_by_creating_another_spelling() -> None:
    azure = await new_vault()
    excluded = await azure.token({"secret/*": ["create", "read", "update"], "secret/data/prod-*": ["deny"]})
    await azure.ok("PUT", "/secrets/PROD-db", {"value": "planted"}, excluded)
    for method in ("PUT", "GET"):
        status, response = await azure(method, "/secrets/prod-db", {"value": "protected"})
        assert (status, "deny rule" in str(response)) == (409, True)
    assert (await azure.ok("GET", "/secrets/PROD-db", token=excluded))["value"] == "planted"
    await azure.store("prod-Api")
    assert (await azure.ok("GET", "/secrets/prod-api"))["value"] == "prod-Api", "the rule covers both spellings"


async def test_a_deny_rule_of_a_parent_namespace_also_protects_its_spelling() -> None:
    node = (await new_vault()).node
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "team/sys/mounts/kv", {"type": "kv"})
    await node.ask("update", "team/kv/data/DB", {"data": {"value": "planted"}})
    lookup = {"requests": ["create kv/data/db"]}
    assert await node.ask("read", "team/sys/internal/stored-name", lookup) == {"name": "DB"}
    await node.ask("update", "sys/policies/acl/p", {"policy": 'path "team/kv/data/db" { capabilities = ["deny"] }'})
    with pytest.raises(AlreadyExists, match="deny rule"):
        await node.ask("read", "team/sys/internal/stored-name", lookup)


async def test_a_network_rule_on_sys_does_not_block_writes() -> None:
    azure = await new_vault()
    rule = {"path": "sys/internal/*", "cidrs": "10.0.0.0/8", "mode": "enforced", "force": True}
    await azure.node.ask("update", "sys/network-rules/rule/admin", rule)
    await azure.ok("PUT", "/secrets/Db", {"value": "1"})
    assert (await azure("GET", "/secrets/db"))[0] == 404, "the rule denies the lookup"


def test_the_search_matches_whole_names_and_only_ascii_case() -> None:
    names = sorted(["AB", "Ab", "Ab/", "Abc", "a", "ab-", "É", "straße"])
    assert [match_any_case(names, name) for name in ("ab", "AB/", "é", "STRAßE", "b")] == [
        ["AB", "Ab"],
        ["Ab/"],
        [],
        ["straße"],
        [],
    ]


async def test_a_key_operation_without_a_version_uses_the_latest() -> None:
    azure = await new_vault()
    await azure.ok("POST", "/keys/app/create", {"kty": "oct"})
    latest = (await azure.ok("POST", "/keys/app/rotate"))["key"]["kid"]
    wrapped = await azure.ok("POST", "/keys/app/wrapKey", {"alg": "A256KW", "value": "A" * 22})
    unwrapped = await azure.ok("POST", "/keys/app/unwrapkey", {"alg": "A256KW", "value": wrapped["value"]})
    assert (wrapped["kid"], unwrapped["value"]) == (latest, "A" * 22)
    await azure.ok("POST", "/certificates/web/create", certificate())
    await azure.ok("POST", "/keys/web/sign", DIGEST)


@pytest.mark.parametrize(
    ("subject", "expected"),
    [
        ('CN=a, O="Example, Inc."', r"CN=a,O=Example\, Inc."),
        (r'CN="a ""b""; c" ; O=x\, y', r"CN=a \"b\"\; c,O=x\, y"),
        ("E=ops@example.com, CN=a, DC=example, DC=com", "1.2.840.113549.1.9.1=ops@example.com,CN=a,DC=example,DC=com"),
        ("CN=a, Inc.", None),
        ("CN=a,", None),
        ("CN=a, E=é@example.com", None),
    ],
)
async def test_certificate_subjects(subject: str, expected: str | None) -> None:
    azure = await new_vault()
    status, _ = await azure("POST", "/certificates/web/create", certificate(subject))
    assert status == (202 if expected else 400)
    if expected:
        der = base64.b64decode((await azure.ok("GET", "/certificates/web"))["cer"])
        assert x509.load_der_x509_certificate(der).subject.rfc4514_string() == expected


@pytest.mark.parametrize(
    ("method", "path", "body", "folder"),
    [
        ("PUT", "/secrets/{}", {"value": "v"}, "secret/metadata/"),
        ("POST", "/keys/{}/create", EC_KEY, "transit/keys/"),
        ("POST", "/certificates/{}/create", certificate(), "pki/managed/certificates/"),
        ("PUT", "/certificates/issuers/{}", {"provider": "Self"}, "pki/managed/issuers/"),
    ],
    ids=["secret", "key", "certificate", "issuer"],
)
async def test_concurrent_creations_store_one_spelling(method: str, path: str, body: Any, folder: str) -> None:
    azure = await new_vault()
    azure.node.consensus.commit_turns = 50
    await asyncio.gather(*(azure.ok(method, path.format(name), body) for name in ("Db", "dB", "DB")))
    assert len((await azure.node.ask("list", folder))["keys"]) == 1


async def test_concurrent_creations_of_different_names_do_not_conflict() -> None:
    azure = await new_vault()
    consensus = azure.node.consensus
    consensus.commit_turns, before = 50, len(consensus.proposed)
    await asyncio.gather(*(azure.ok("PUT", f"/secrets/Name{number}", {"value": "v"}) for number in range(10)))
    assert len(consensus.proposed) - before == consensus.most_at_once == 10
