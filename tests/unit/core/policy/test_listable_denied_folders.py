"""A policy whose deny rule leaves a folder's list open causes a warning exactly where that is so."""

import pytest
from support.node.core_node import CoreNode

from holdfast.proto.errors import PermissionDenied

LIST = 'path "secret/metadata/*" { capabilities = ["list"] }\n'
POLICIES = {
    "pair": LIST + 'path "secret/metadata/hr/*" { capabilities = ["deny"] }',
    "wildcard": LIST.replace("secret", "+") + 'path "+/metadata/hr/*" { capabilities = ["deny"] }',
    "repaired": LIST + "".join(f'path "secret/metadata/hr{end}" {{ capabilities = ["deny"] }}\n' for end in ("/*", "")),
    "glob": LIST + 'path "secret/metadata/hr*" { capabilities = ["deny"] }',
    "no list": 'path "secret/*" { capabilities = ["read"] }\npath "secret/metadata/hr/*" { capabilities = ["deny"] }',
}


@pytest.mark.parametrize("name", POLICIES)
@pytest.mark.parametrize(("enabled", "strict_rules"), [(False, False), (True, False), (True, True)])
async def test_warning_appears_if_the_denied_folder_can_be_listed(name: str, enabled: bool, strict_rules: bool) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/config/vault-mode", {"enabled": enabled, "strict_rules": strict_rules})
    await node.ask("update", "secret/data/hr/plan", {"data": {"a": "b"}})
    policy = {"policy": POLICIES[name]}
    written = await node.respond("update", "sys/policies/acl/lister", policy, vault_api=False)
    validated = await node.ask("update", "sys/policy-validate", policy)
    token = await node.token_by("auth/token/create", {"policies": ["lister"]})
    try:
        is_listed = bool(await node.ask("list", "secret/metadata/hr", token=token))
    except PermissionDenied:
        is_listed = False
    assert is_listed == (name in ("pair", "wildcard") and enabled and not strict_rules)
    assert ("does not hide the names" in str(written.warnings)) == is_listed
    assert ("does not hide the names" in str(validated["problems"])) == is_listed
    assert not (await node.respond("update", "sys/policies/acl/lister", policy, vault_api=True)).warnings, "status 204"
