"""A misspelled parameter, or a list in another syntax, is rejected instead of restricting nothing."""

from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.auth.approle import ApproleMethod
from holdfast.auth.aws import AwsMethod
from holdfast.core.plugin import Texts
from holdfast.core.request import Response
from holdfast.engines.kubernetes.manifests import Rules
from holdfast.engines.ssh.role import CommaList
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import InvalidArgument, NotFound

ROLE = "auth/approle/role/app"


async def start() -> CoreNode:
    node = await CoreNode(methods=[ApproleMethod()], engines=[TransitEngine()]).bootstrap()
    await node.ask("update", "sys/auth/approle", {"type": "approle"})
    return node


async def write(node: CoreNode, path: str, data: dict[str, Any]) -> Response:
    return await node.core.handle(node.request("update", path, data, vault_api=True))


@pytest.mark.parametrize("api", [{}, {"ignore_unknown": True}, {"vault_api": True}], ids=str)
@pytest.mark.parametrize(
    ("data", "intended"),
    [
        ({"secret_id_bound_cidr": "10.0.0.0/8"}, "secret_id_bound_cidrs"),
        ({"token_policie": "app"}, "token_policies"),  # a value that repeats the path
        ({"bind_secretid": False}, "bind_secret_id"),
        ({"token_strictly_bind_ips": True}, "token_strictly_bind_ip"),
    ],
)
async def test_a_misspelled_parameter_changes_nothing(api: dict[str, Any], data: dict[str, Any], intended: str) -> None:
    node = await start()
    with pytest.raises(InvalidArgument, match=rf"did you mean {intended}\?"):
        await node.core.handle(node.request("update", ROLE, data, **api))
    with pytest.raises(NotFound):
        await node.ask("read", ROLE)


async def test_nested_parameters_and_the_items_of_a_batch_are_checked() -> None:
    node = await start()
    with pytest.raises(InvalidArgument, match=r"did you mean config\.max_lease_ttl"):
        await write(node, "sys/mounts/transit", {"type": "transit", "config": {"max_lease_tll": "1h"}})
    await write(node, "sys/mounts/transit", {"type": "transit"})
    items = [{"plaintext": "eA=="}, {"plaintext": "eA==", "asociated_data": "eA=="}]
    with pytest.raises(InvalidArgument, match=r"did you mean batch_input\.associated_data"):
        await write(node, "transit/encrypt/key", {"batch_input": items})


async def test_empty_and_unrelated_parameters_stay_ignored() -> None:
    node = await start()
    empty = {"secret_id_bound_cidr": [], "token_policie": "", "local_secret_id": False, "token_tll": None}
    response = await write(node, ROLE, {**empty, "enable_local_secret_ids": True, "role_name": "app"})
    assert response.warnings == ("Endpoint ignored these unrecognized parameters: [enable_local_secret_ids]",)


async def test_a_misspelling_that_hvac_sends_by_itself_stays_ignored() -> None:
    node = await CoreNode(methods=[AwsMethod()]).bootstrap()
    await node.ask("update", "sys/auth/aws", {"type": "aws"})
    assert (
        "saftey_buffer"
        in (await write(node, "auth/aws/tidy/identity-whitelist", {"saftey_buffer": "72h"})).warnings[-1]
    )


async def test_logins_renewals_and_revocations_never_fail_over_a_spelling() -> None:
    node = await start()
    await write(node, ROLE, {"token_ttl": "1h"})
    secret_id = (await node.ask("update", f"{ROLE}/secret-id"))["secret_id"]
    credentials = {"role_id": (await node.ask("read", f"{ROLE}/role-id"))["role_id"], "secret_id": secret_id}
    token = await node.token_by("auth/token/create", {"policies": ["default"], "ttl": "1h"})
    for path, data in (
        ("auth/approle/login", {**credentials, "secretid": "x"}),
        ("auth/token/renew", {"token": token, "incremnt": "1h"}),
        ("auth/token/revoke", {"token": token, "tokens": "x"}),
        ("sys/leases/revoke-prefix/auth/approle", {"synch": True}),
        (f"{ROLE}/secret-id/destroy", {"secret_id": secret_id, "secret_ids": "x"}),
    ):
        assert "unrecognized" in (await write(node, path, data)).warnings[-1]


@pytest.mark.parametrize("kind", [Texts, CommaList])
@pytest.mark.parametrize(
    "value", ['["a","b"]', "['a', 'b']", "[a,b]", "[a b]", "[]", ' [\n "a"\n]\n', '"a,b"', '"a","b"', ['["a"]']]
)
def test_a_list_in_another_syntax_is_rejected(kind: type[Texts], value: Any) -> None:
    with pytest.raises(InvalidArgument, match="brackets or quotes"):
        kind("Names.").read(value, "names")


@pytest.mark.parametrize("value", ["[::1]", "[fd00::1]:8200", "[::1],[::2]", "[ab]*", "o'brien", ['"a"'], ["[a]"]])
def test_entries_may_contain_brackets_and_quotes(value: Any) -> None:
    assert list(Texts("Names.").read(value, "names")) == (value.split(",") if isinstance(value, str) else value)


def test_a_stored_list_with_brackets_stays_readable() -> None:
    assert CommaList("Names.").effective('["a","b"]') == ('["a"', '"b"]')


def test_an_unknown_field_of_a_kubernetes_rule_is_rejected() -> None:
    rules = '{"rules": [{"resources": ["secrets"], "verbs": ["get"], "%s": ["one"]}]}'
    Rules("Rules.").read(rules % "ResourceNames", "rules")
    with pytest.raises(InvalidArgument, match="did you mean resourceNames"):
        Rules("Rules.").read(rules % "resourceName", "rules")
