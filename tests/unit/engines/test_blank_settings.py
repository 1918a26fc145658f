"""A blank setting that would lift a restriction is rejected, and the stored object stays as it was."""

from collections.abc import Callable
from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.auth.gcp import GcpMethod
from holdfast.core.plugin import Engine
from holdfast.engines.aws import AwsEngine
from holdfast.engines.gcp import GcpEngine
from holdfast.engines.ldap import LdapEngine
from holdfast.engines.pki import PkiEngine
from holdfast.proto.errors import InvalidArgument

pytestmark = pytest.mark.both_modes

AWS_ROLE = {
    "credential_type": "assumed_role",
    "role_arns": ["arn:aws:iam::123456789012:role/admin"],
    "policy_document": '{"Statement": []}',
}
LDAP_ROLE = {
    "creation_ldif": "dn: cn={{.Username}}\nobjectClass: person\n",
    "deletion_ldif": "dn: cn={{.Username}}\nchangetype: delete\n",
}


async def mounted(engine: Engine) -> CoreNode:
    node = await CoreNode(engines=[engine]).bootstrap()
    await node.ask("update", "sys/mounts/engine", {"type": engine.type})
    return node


@pytest.mark.parametrize(
    ("engine", "path", "stored", "name", "blank"),
    [
        (AwsEngine, "roles/web", AWS_ROLE, "policy_document", " \n"),
        (AwsEngine, "roles/web", AWS_ROLE, "policy", " "),
        (GcpEngine, "config", {"ttl": "1h"}, "credentials", " "),
        (LdapEngine, "role/web", LDAP_ROLE, "creation_ldif", " "),
        (LdapEngine, "role/web", LDAP_ROLE, "deletion_ldif", "\n"),
        (PkiEngine, "config/acme", {"eab_policy": "always-required"}, "eab_policy", ""),
        (PkiEngine, "config/urls", {"ocsp_servers": ["http://ca.example.test/ocsp"]}, "ocsp_servers", [""]),
        (PkiEngine, "roles/web", {"cn_validations": ["hostname"]}, "cn_validations", ","),
    ],
)
async def test_blank_setting_is_rejected(
    vault_mode: bool, engine: Callable[[], Engine], path: str, stored: dict[str, Any], name: str, blank: Any
) -> None:
    node = await mounted(engine())
    await node.ask("update", f"engine/{path}", stored)
    before = await node.ask("read", f"engine/{path}")
    with pytest.raises(InvalidArgument, match=f"{name} (has only|is empty)"):
        await node.ask("update", f"engine/{path}", stored | {name: blank})
    assert await node.ask("read", f"engine/{path}") == before


async def test_empty_policy_document_still_clears_it(vault_mode: bool) -> None:
    node = await mounted(AwsEngine())
    for document in (AWS_ROLE["policy_document"], ""):
        await node.ask("update", "engine/roles/web", AWS_ROLE | {"policy_document": document})
    assert (await node.ask("read", "engine/roles/web"))["policy_document"] == ""


async def test_blank_deprecated_binding_counts_only_without_its_replacement(vault_mode: bool) -> None:
    node = await CoreNode(methods=[GcpMethod()]).bootstrap()
    await node.ask("update", "sys/auth/gcp", {"type": "gcp"})
    role = {"type": "gce", "bound_projects": ["shop"], "bound_zone": [""]}
    for name, body, zones in (("blank", role, [""]), ("both", role | {"bound_zones": ["a"]}, ["a"])):
        await node.ask("update", f"auth/gcp/role/{name}", body)
        assert (await node.ask("read", f"auth/gcp/role/{name}"))["bound_zones"] == zones
