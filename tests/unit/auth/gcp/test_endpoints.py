"""An entry of `custom_endpoint` may omit its scheme, which is then HTTPS."""

import pytest
from support.node.core_node import CoreNode
from support.samples.gcp import credentials

from holdfast.auth.gcp import GcpMethod
from holdfast.auth.gcp.configuration import Config
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import mount_table
from holdfast.core.plugin.records import decoded
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.transaction import Transaction

CONFIG = "auth/gcp/config"


async def new_node() -> CoreNode:
    node = await CoreNode(methods=[GcpMethod()]).bootstrap()
    await node.ask("update", "sys/auth/gcp", {"type": "gcp"})
    return node


async def stored_config(node: CoreNode) -> Config | None:
    txn = Transaction(node.consensus, node.barrier)
    mount = (await mount_table(txn, ROOT)).mounts["auth/gcp/"]
    return decoded(Config, await txn.view(mount.records(ROOT)).get("config"))


@pytest.mark.parametrize("host", ["localhost", "localhost:1", "127.0.0.1:1", "[::1]:1", "localhost/iam"])
async def test_endpoint_is_stored_as_a_url_and_read_as_written(host: str) -> None:
    node = await new_node()
    for written in (host, f"https://{host}", host):
        await node.ask("update", CONFIG, {"custom_endpoint": {"iam": written}})
        await node.ask("update", CONFIG, {"custom_endpoint": {"api": "https://localhost:2"}, "iam_alias": "unique_id"})
        assert (await node.ask("read", CONFIG))["custom_endpoint"] == {"api": "https://localhost:2", "iam": written}
        assert (await stored_config(node)).iam == f"https://{host}"
    await node.ask("update", CONFIG, {"custom_endpoint": {"iam": ""}})
    assert (await node.ask("read", CONFIG))["custom_endpoint"] == {"api": "https://localhost:2"}


@pytest.mark.parametrize(
    "written", [" ", ":1", "/iam", "://localhost", "https:/localhost", "https:", "ftp://localhost", "a b"]
)
async def test_endpoint_without_a_host_or_with_another_scheme_is_rejected(written: str) -> None:
    node = await new_node()
    with pytest.raises(InvalidArgument, match="custom_endpoint"):
        await node.ask("update", CONFIG, {"custom_endpoint": {"iam": written}})


async def test_only_another_server_needs_the_credentials_again() -> None:
    node = await new_node()
    await node.ask("update", CONFIG, {"credentials": credentials(token_uri="https://localhost:1")})
    await node.ask("update", CONFIG, {"custom_endpoint": {"iam": "iam.googleapis.com"}})
    with pytest.raises(InvalidArgument, match="credentials is missing"):
        await node.ask("update", CONFIG, {"custom_endpoint": {"iam": "localhost"}})
