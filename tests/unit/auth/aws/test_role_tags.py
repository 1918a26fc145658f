"""AWS role tags narrow an instance's role, and only the mount can create them."""

from contextlib import nullcontext
from typing import Any

import msgspec
import pytest
from structlog.testing import capture_logs
from support.node.core_node import CoreNode

from holdfast.auth.aws import api, documents
from holdfast.auth.aws.engine import AwsMethod
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unauthenticated

ACCOUNT = "123456789012"


class Machine:
    """An instance, as EC2 shows it."""

    def __init__(self) -> None:
        self.shown = api.Instance("i-1", ACCOUNT, "ami-1", "vpc-1", "subnet-1", "")

    def tagged(self, value: str, key: str = "holdfast") -> None:
        self.shown = msgspec.structs.replace(self.shown, tags={key: value})


@pytest.fixture
def machine(monkeypatch: pytest.MonkeyPatch) -> Machine:
    found = Machine()
    document = documents.Document("i-1", ACCOUNT, "eu-west-1", "ami-1", "2027-01-01T00:00:00Z")
    monkeypatch.setattr(documents, "verify_document", lambda *_: document)
    monkeypatch.setattr(api, "instance", lambda *_: found.shown)
    return found


async def node_with(**role: Any) -> CoreNode:
    node = await CoreNode(methods=[AwsMethod()]).bootstrap()
    await node.ask("update", "sys/auth/aws", {"type": "aws"})
    client = {"endpoint": "http://127.0.0.1:1", "access_key": "x", "secret_key": "x"}
    await node.ask("update", "auth/aws/config/client", client)
    bound = {"auth_type": "ec2", "bound_account_id": ACCOUNT, "role_tag": "holdfast", "token_policies": "db,web"}
    await node.ask("update", "auth/aws/role/db", bound | role)
    return node


async def login(node: CoreNode) -> dict[str, Any]:
    return await node.auth("auth/aws/login", {"role": "db", "pkcs7": "x", "nonce": "n"}, token="")


async def refused(node: CoreNode) -> str:
    with pytest.raises(Unauthenticated), capture_logs() as logs:
        await login(node)
    (reason,) = [line["reason"] for line in logs if line["event"] == "login_refused"]
    return str(reason)


async def made(node: CoreNode, **tag: Any) -> str:
    answer = await node.ask("update", "auth/aws/role/DB/tag", tag)
    assert answer["tag_key"] == "holdfast"
    return str(answer["tag_value"])


@pytest.mark.both_modes
async def test_role_tag_narrows_role(machine: Machine, vault_mode: bool) -> None:
    node = await node_with(token_max_ttl="2h")
    assert "not created for this role" in await refused(node), "it has none"
    machine.tagged(value := await made(node, policies="web", max_ttl="1h", instance_id="i-1"))
    found = await login(node)
    assert (found["policies"], found["lease_duration"]) == (["default", "web"], 3600)
    await node.core.handle(node.request("update", "auth/token/renew-self", token=found["client_token"]))
    machine.tagged(value.replace("p=web", "p=db"))
    assert "not created for this role" in await refused(node), "whoever may write tags gives themselves nothing"
    machine.tagged(await made(node, instance_id="i-2"))
    assert "another instance" in await refused(node)
    machine.tagged(await made(node, policies="root-shell"))
    assert "policies that the role does not have" in await refused(node)
    machine.tagged(await made(node))
    assert (await login(node))["policies"] == ["db", "default", "web"]
    with (
        nullcontext() if vault_mode else pytest.raises(FailedPrecondition, match="log in again")
    ):  # its tag has changed
        await node.core.handle(node.request("update", "auth/token/renew-self", token=found["client_token"]))


async def test_role_tag_is_revocable_and_valid_only_for_its_role(machine: Machine) -> None:
    node = await node_with()
    machine.tagged(value := await made(node))
    await login(node)
    await node.ask("update", f"auth/aws/roletag-denylist/{value}")
    assert await node.ask("list", "auth/aws/roletag-denylist/") == {"keys": [value]}
    assert "roletag-denylist" in await refused(node)
    await node.ask("delete", f"auth/aws/roletag-denylist/{value}")
    await login(node)
    other = {"auth_type": "ec2", "bound_account_id": ACCOUNT, "role_tag": "holdfast"}
    await node.ask("update", "auth/aws/role/other", other)
    machine.tagged((await node.ask("update", "auth/aws/role/other/tag"))["tag_value"])
    assert "not created for this role" in await refused(node)
    for tag in ({"policies": ["a:b"]}, {"policies": ["p" * 99, "q" * 99, "r" * 99]}):
        with pytest.raises(InvalidArgument, match="tag"):
            await made(node, **tag)
    with pytest.raises(InvalidArgument, match="neither a role tag"):
        await node.ask("update", "auth/aws/roletag-denylist/nonsense")
