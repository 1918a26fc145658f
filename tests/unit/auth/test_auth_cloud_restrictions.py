"""Restrictions of the cloud and directory auth methods that a second route or an older node must not bypass."""

from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.auth.aws import AwsMethod
from holdfast.auth.azure import AzureMethod
from holdfast.auth.gcp import GcpMethod
from holdfast.auth.github import GithubMethod
from holdfast.auth.kerberos import KerberosMethod
from holdfast.auth.ldap import LdapMethod
from holdfast.proto.errors import PermissionDenied

ACCOUNT = "web@shop.iam.gserviceaccount.com"
WRITES = 'capabilities = ["create", "update"]'
DENIES_LISTS = "denied_parameters = { bound_service_accounts = [], bound_labels = [] }"


async def mounted(method: Any) -> CoreNode:
    node = await CoreNode(methods=[method]).bootstrap()
    await node.ask("update", "sys/auth/cloud", {"type": method.type})
    return node


@pytest.mark.parametrize(
    "restriction",
    [
        'path "auth/cloud/role/admin" { capabilities = ["deny"] }',
        'path "auth/cloud/role/admin" { capabilities = ["read"] }',
        f'path "auth/cloud/role/admin" {{ {WRITES}\n{DENIES_LISTS} }}',
        f'path "auth/cloud/role/admin*" {{ {WRITES}\n{DENIES_LISTS} }}',
    ],
)
@pytest.mark.parametrize(
    ("role", "path", "edit"),
    [
        ({"type": "iam", "bound_service_accounts": ACCOUNT}, "service-accounts", {"add": f"other-{ACCOUNT}"}),
        ({"type": "gce", "bound_projects": "shop", "bound_labels": "tier:web"}, "labels", {"remove": "tier"}),
    ],
)
async def test_a_restriction_on_a_gcp_role_covers_the_paths_that_edit_its_lists(
    restriction: str, role: dict[str, str], path: str, edit: dict[str, str]
) -> None:
    node = await mounted(GcpMethod())
    for name in ("admin", "other"):
        await node.ask("update", f"auth/cloud/role/{name}", role)
    policy = f'path "auth/cloud/role/*" {{ {WRITES} }}\n{restriction}'
    await node.ask("update", "sys/policies/acl/app", {"policy": policy})
    app = await node.token_by("auth/token/create", {"policies": ["app"]})
    await node.ask("update", f"auth/cloud/role/other/{path}", edit, token=app)
    with pytest.raises(PermissionDenied):
        await node.ask("update", f"auth/cloud/role/admin/{path}", edit, token=app)


@pytest.mark.parametrize(
    ("method", "path", "data", "problem"),
    [
        (LdapMethod, "users/ada", {"policies": "root"}, "root"),
        (LdapMethod, "groups/dev/ops", {"policies": "root"}, "root"),
        (KerberosMethod, "groups/ops", {"policies": "root"}, "root"),
        (GithubMethod, "map/teams/ops", {"value": "root"}, "root"),
        (GithubMethod, "map/users/ada", {"value": "root"}, "root"),
        (AzureMethod, "role/web", {"bound_group_ids": [""]}, "it is empty"),
        (AwsMethod, "role/web", {"auth_type": "ec2", "bound_ami_id": [""]}, "it is empty"),
        (AwsMethod, "role/web", {"bound_iam_principal_arn": [""], "resolve_aws_unique_ids": False}, "it is empty"),
    ],
)
async def test_unusable_config_causes_warning_and_diagnostic(
    method: Any, path: str, data: dict[str, Any], problem: str
) -> None:
    node = await mounted(method())
    written = await node.core.handle(node.request("update", f"auth/cloud/{path}", data))
    assert sum(problem in warning for warning in written.warnings) == 1
    findings = (await node.ask("read", "sys/diagnostics"))["findings"]
    assert [problem in finding["problem"] for finding in findings if finding["path"] == f"auth/cloud/{path}"] == [True]
