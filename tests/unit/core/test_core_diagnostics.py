"""`sys/diagnostics` collects the findings of all mounts and namespaces, for authorized callers only."""

from collections.abc import AsyncIterator, Sequence
from typing import Any

import msgspec
import pytest
from support.node.core_node import CoreNode

from holdfast.core.plugin import HandlerContext, Integer, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.diagnostics import Finding, revalidate, stored_records
from holdfast.core.plugin.records import save
from holdfast.core.sys import diagnostics
from holdfast.proto.errors import InvalidArgument, PermissionDenied, Unauthenticated


class Key(msgspec.Struct):
    bits: int
    format: int = 1


def validate(key: Key) -> None:
    if key.bits < 1024:
        raise InvalidArgument("bits must be at least 1024", field="bits")


class KeyEngine:
    """Stores keys of any size, as a release without the validation did."""

    type = "keys"
    help = "Keys."

    def paths(self) -> Sequence[PathSpec]:
        async def write(ctx: HandlerContext, view: StorageView) -> Response:
            save(view, ctx.path, Key(ctx.data["bits"]))
            return Response()

        return (PathSpec("key/{name}", {Operation.UPDATE: OperationSpec(write, "Write.", {"bits": Integer("Size.")})}),)

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:
        async for name, key in stored_records(view, "key", Key):
            if not key.bits:
                raise ValueError("s3cret")
            for finding in revalidate(f"key/{name}", validate, key):
                yield finding
            if key.bits == 1024:
                yield Finding(f"key/{name}", "the key is weak", "replace it")


async def node_with_keys() -> CoreNode:
    node = await CoreNode(engines=[KeyEngine()]).bootstrap()
    for namespace in ("", "team", "team/web", "other"):
        if namespace:
            parent, _, name = namespace.rpartition("/")
            await node.ask("update", f"sys/namespaces/{name}", namespace=parent)
        await node.ask("update", "sys/mounts/keys", {"local": namespace == "other"}, namespace=namespace)
        await node.ask("update", "keys/key/short", {"bits": 512}, namespace=namespace)
        await node.ask("update", "keys/key/good", {"bits": 2048}, namespace=namespace)
    return node


async def reported(node: CoreNode, prefix: str = "", **more: Any) -> list[str]:
    report = await node.ask("read", "sys/diagnostics", {"prefix": prefix}, **more)
    return [finding["path"] for finding in report["findings"]]


async def test_a_new_cluster_has_no_findings() -> None:
    node = await CoreNode().bootstrap()
    assert await node.ask("read", "sys/diagnostics") == {"findings": [], "truncated": False}


async def test_a_report_covers_the_namespace_and_its_descendants_only() -> None:
    node = await node_with_keys()
    assert await reported(node) == [f"{base}keys/key/short" for base in ("", "other/", "team/", "team/web/")]
    assert await reported(node, namespace="team") == ["keys/key/short", "web/keys/key/short"]
    assert await reported(node, "team/w") == await reported(node, "team/web/keys/key/s") == ["team/web/keys/key/short"]
    assert await reported(node, "keys/key/g") == []


async def test_invalid_configuration_fails_and_risky_configuration_warns() -> None:
    node = await node_with_keys()
    await node.ask("update", "keys/key/weak", {"bits": 1024})
    short, weak = (await node.ask("read", "sys/diagnostics", {"prefix": "keys/"}))["findings"]
    assert (short["result"], short["type"], short["problem"]) == ("fail", "keys", "bits must be at least 1024")
    assert (weak["result"], weak["remedy"]) == ("warn", "replace it")


async def test_a_report_requires_sudo() -> None:
    node = await node_with_keys()
    with pytest.raises(Unauthenticated):
        await reported(node, token="")
    token = await node.token_by("auth/token/create", {"policies": "operator"})
    policy = 'path "sys/diagnostics" { capabilities = [%s] }'
    await node.ask("update", "sys/policies/acl/operator", {"policy": policy % '"read"'})
    with pytest.raises(PermissionDenied):
        await reported(node, token=token)
    await node.ask("update", "sys/policies/acl/operator", {"policy": policy % '"read", "sudo"'})
    assert await reported(node, token=token)


async def test_a_locked_namespace_is_reported_as_unchecked() -> None:
    node = await node_with_keys()
    await node.ask("update", "sys/namespaces/api-lock/lock/team")
    assert await reported(node, "team/") == ["team/", "team/web/"]


async def test_a_defective_check_hides_no_other_mount_and_reveals_no_message() -> None:
    node = await node_with_keys()
    await node.ask("update", "keys/key/defect", {"bits": 0})
    assert {"keys/", "team/keys/key/short"} <= set(await reported(node))
    assert "s3cret" not in str(await node.ask("read", "sys/diagnostics"))


@pytest.mark.parametrize(("limit", "truncated"), [(3, True), (4, False)])
async def test_truncated_report_is_marked(monkeypatch: pytest.MonkeyPatch, limit: int, truncated: bool) -> None:
    monkeypatch.setattr(diagnostics, "FINDINGS_MAX", limit)
    node = await node_with_keys()
    response = await node.core.handle(node.request("read", "sys/diagnostics"))
    assert len(response.data["findings"]) == limit
    assert response.data["truncated"] is bool(response.warnings) is truncated
