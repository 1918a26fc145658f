"""Empty values in identity templates, in password policies, and in the parameters that a rule constrains."""

import json
import re
from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519
from support.inputs.empty_values import BLANK, EMPTY
from support.node.core_node import CoreNode

from holdfast.auth.userpass import UserpassMethod
from holdfast.core.identity_templates import AliasFacts, GroupFacts, Subject
from holdfast.core.policy import passwords
from holdfast.core.policy.acl import AccessRequest, Acl
from holdfast.core.policy.rules import read
from holdfast.core.request import Operation
from holdfast.engines.pki import PkiEngine
from holdfast.engines.ssh import SshEngine
from holdfast.proto.errors import InvalidArgument

BLANK_TEXTS = [value for value in (*EMPTY, *BLANK) if isinstance(value, str)]
DIRECTIVES = [
    f"identity.{owner}.{member}"
    for owner, members in {
        "entity": ("name", "metadata.team"),
        "entity.aliases.accessor": ("name", "metadata.team", "custom_metadata.team"),
        "groups.ids.group": ("name", "metadata.team"),
    }.items()
    for member in members
]
TEAM = "{{identity.entity.metadata.team}}"


def subject_with(value: str) -> Subject:
    metadata = {"team": value}
    alias = AliasFacts("alias", value, metadata, metadata)
    return Subject("entity", value, metadata, {"accessor": alias}, (GroupFacts("group", value, metadata),))


@pytest.mark.parametrize("vault_mode", [False, True])
@pytest.mark.parametrize("pattern", ["kv/%s", "kv/%s*", "kv/%s/*", "kv/sh%s*", "%s*", "%s/kv/*", "kv/+/%s*"])
def test_template_that_renders_blank_grants_nothing(pattern: str, *, vault_mode: bool) -> None:
    paths = ("kv/", "kv/shop", "kv/shop/", "kv/shop/db", "kv/shop/shop", "kv/shshop", "shop", "shop/kv/db")
    requests = [AccessRequest(path, Operation.LIST if path.endswith("/") else Operation.READ) for path in paths]
    for directive in DIRECTIVES:
        path = pattern % f"{{{{{directive}}}}}"
        rules = read(json.dumps({"path": {path: {"capabilities": ["read", "list"]}}}))
        acl = Acl.union([Acl({"templated": rules})], vault_mode=vault_mode)
        for value in ("shop", *BLANK_TEXTS):
            rendered = acl.of(subject_with(value))
            assert any(rendered.decide(request).allowed for request in requests) is (value == "shop"), (path, value)


@pytest.mark.parametrize("team", ["shop", *BLANK_TEXTS])
async def test_role_template_that_renders_blank_signs_nothing_useful(team: str) -> None:
    node = await CoreNode(engines=[SshEngine(), PkiEngine()], methods=[UserpassMethod()]).bootstrap()
    ssh_role = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": TEAM, "default_user": TEAM}
    pki_role = {"allowed_domains": [TEAM, f"*{TEAM}"], "allow_bare_domains": True, "allow_glob_domains": True}
    for path, data in {
        "sys/mounts/ssh": {"type": "ssh"},
        "ssh/config/ca": {"key_type": "ed25519"},
        "ssh/roles/own": ssh_role | {"allowed_users_template": True, "default_user_template": True},
        "sys/mounts/pki": {"type": "pki"},
        "pki/root/generate/internal": {"common_name": "Root", "key_type": "ec"},
        "pki/roles/own": pki_role | {"allowed_domains_template": True, "key_type": "ec", "ttl": "1h"},
        "sys/policies/acl/signer": {"policy": 'path "*" { capabilities = ["update"] }'},
        "sys/auth/userpass": {"type": "userpass"},
        "auth/userpass/users/ada": {"password": "secret", "token_policies": ["signer"]},
    }.items():
        await node.ask("update", path, data)
    login = await node.auth("auth/userpass/login/ada", {"password": "secret"})
    await node.ask("update", f"identity/entity/id/{login['entity_id']}", {"metadata": {"team": team}})
    public_key = ed25519.Ed25519PrivateKey.generate().public_key()
    key = public_key.public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH).decode()
    for path, data in (
        ("ssh/sign/own", {"public_key": key}),
        ("ssh/sign/own", {"public_key": key, "valid_principals": "shop"}),
        ("pki/issue/own", {"common_name": "shop"}),
    ):
        try:
            response = await node.ask("update", path, data, token=login["client_token"])
        except InvalidArgument:
            assert team != "shop"
            continue
        if team != "shop":  # a certificate without principals would be valid for every user
            assert serialization.load_ssh_public_identity(response["signed_key"].encode()).valid_principals == [b" "]


@pytest.mark.parametrize("value", [*EMPTY, *BLANK, []], ids=json.dumps)
def test_empty_value_weakens_no_password(value: Any) -> None:
    text = 'length = 20\nrule "charset" { charset = "abc" }\nrule "charset" { charset = "1" min-chars = 20 }'
    assert passwords.read(text).make(bytes) == "1" * 20
    settings = list(re.finditer(r'(?<== )\S+|(?<=rule )"charset"', text))
    assert len(settings) == 6
    for setting in settings:
        changed = text[: setting.start()] + json.dumps(value) + text[setting.end() :]
        if value in (" ", ",") and setting[0] in ('"abc"', '"1"'):  # these are characters
            assert passwords.read(changed).length == 20
        else:
            with pytest.raises(InvalidArgument):
                passwords.read(changed)


@pytest.mark.parametrize("value", [*EMPTY, *BLANK, []], ids=json.dumps)
def test_required_choice_rejects_every_empty_parameter(value: Any) -> None:
    policy = """path "create" {
      capabilities        = ["update"]
      required_parameters = ["policies"]
      allowed_parameters  = { "policies" = ["app"] }
    }"""
    acl = Acl({"creator": read(policy)})
    assert acl.decide(AccessRequest("create", Operation.UPDATE, {"policies": ["app"]})).allowed
    assert not acl.decide(AccessRequest("create", Operation.UPDATE, {"policies": value})).allowed


@pytest.mark.parametrize(
    "constraints",
    [
        'allowed_parameters = { "policies" = ["app"] }',
        'required_parameters = ["policies"]',
        'required_parameters = ["policies"]  allowed_parameters = { "policies" = [] }',
        'required_parameters = ["policies"]  allowed_parameters = { "policies" = ["app", []] }',
    ],
)
def test_empty_list_is_allowed_unless_a_choice_is_required(constraints: str) -> None:
    acl = Acl({"creator": read(f'path "create" {{ capabilities = ["update"]  {constraints} }}')})
    assert acl.decide(AccessRequest("create", Operation.UPDATE, {"policies": []})).allowed
