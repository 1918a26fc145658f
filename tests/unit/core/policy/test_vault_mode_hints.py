"""A denial says so if Vault mode would lift it."""

import pytest
from support.node.audit_search import rule
from support.node.core_node import CoreNode

from holdfast.proto.errors import PermissionDenied

_POLICY = {"policy": rule("x", "read")}


@pytest.mark.parametrize(
    ("policy", "operation", "path", "data", "is_lifted", "is_in_error"),
    [
        (rule("auth/token/create-orphan", "update"), "update", "auth/token/create-orphan", {}, True, True),
        (rule("auth/token/create-orphan", "read"), "update", "auth/token/create-orphan", {}, False, False),
        (rule("sys/policies/acl/*", "update"), "create", "sys/policies/acl/new", _POLICY, True, True),
        (rule("identity/oidc/scope/*", "create"), "update", "identity/oidc/scope/new", {}, True, False),
        (
            rule("sys/policies/*", "list") + rule("sys/policies/acl/*", "read"),
            "list",
            "sys/policies/acl",
            {},
            True,
            False,
        ),
        (rule("secret/*", "list"), "read", "secret/data/x", {}, False, False),
    ],
    ids=["sudo", "no grant", "update creates", "create creates", "list precedence", "same in both modes"],
)
async def test_hint_predicts_the_result_in_vault_mode(policy, operation, path, data, is_lifted, is_in_error) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/config/vault-mode", {"enabled": False})
    await node.ask("update", "sys/policies/acl/job", {"policy": policy})
    token = await node.token_by("auth/token/create", {"policies": ["job"]})
    with pytest.raises(PermissionDenied) as denial:
        await node.ask(operation, path, data, token=token)
    assert ("Vault mode" in denial.value.message) == is_in_error
    explanation = await node.ask(
        "update", "sys/why-denied", {"policies": ["job"], "path": path, "operation": operation}
    )
    assert not explanation["allowed"]
    assert (
        explanation.get("allowed_in_vault_mode", False) == is_lifted == ("Vault mode" in str(explanation.get("notes")))
    )

    await node.ask("update", "sys/config/vault-mode", {"enabled": True})
    if is_lifted:
        await node.ask(operation, path, data, token=token)
    else:
        with pytest.raises(PermissionDenied, match=r"may do at a path$"):
            await node.ask(operation, path, data, token=token)
