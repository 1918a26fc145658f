"""A cached read has the same response and audit entries as an uncached one, after any changes and under concurrency."""

import asyncio
import contextlib
from typing import Any

import hypothesis.strategies as st
from hypothesis import example, given, settings
from support.node.core_node import CoreNode
from support.node.read_front import without_caches
from support.pytest_plugins.examples import examples

from holdfast.core.audit import AuditBroker
from holdfast.proto.errors import HoldfastError

POLICY = 'path "secret/data/*" {\n capabilities = [%s]\n%s}'

HAPPENS: dict[str, tuple[str, str, dict[str, Any]]] = {
    "nothing": ("read", "sys/mounts", {}),
    "written": ("update", "secret/data/a", {"data": {"n": 1.50, "s": "x", "l": [None, True]}}),
    "written to last": (
        "update", "secret/metadata/a", {"delete_version_after": "90m", "custom_metadata": {"of": "app"}},
    ),
    "deleted": ("delete", "secret/data/a", {}),
    "reading allowed": ("update", "sys/policies/acl/app", {"policy": POLICY % ('"read"', "")}),
    "one secret allowed": ("update", "sys/policies/acl/app", {"policy": POLICY.replace("*", "a") % ('"read"', "")}),
    "one secret denied": (
        "update", "sys/policies/acl/app",
        {"policy": POLICY % ('"read"', "") + POLICY.replace("*", "b") % ('"deny"', "")},
    ),
    "reading denied": ("update", "sys/policies/acl/app", {"policy": POLICY % ('"deny"', "")}),
    "no version may be named": (
        "update", "sys/policies/acl/app",
        {"policy": POLICY % ('"read"', ' denied_parameters = {\n  "version" = []\n }\n')},
    ),
    "answers must be wrapped": (
        "update", "sys/policies/acl/app", {"policy": POLICY % ('"read"', ' min_wrapping_ttl = "1m"\n')},
    ),
    "answers in the clear": ("update", "sys/mounts/secret/tune", {"audit_non_hmac_response_keys": ["metadata"]}),
    "stage in the clear": ("update", "sys/mounts/secret/tune", {"audit_non_hmac_request_keys": ["stage"]}),
    "disabled": ("delete", "sys/mounts/secret", {}),
    "enabled again": ("update", "sys/mounts/secret", {"type": "kv", "options": {"version": "2"}}),
    "one network": (
        "update", "sys/network-rules/rule/one", {"path": "secret/*", "cidrs": ["10.0.0.0/24"], "mode": "enforced"},
    ),
    "any network": ("delete", "sys/network-rules/rule/one", {}),
    "revoked": ("update", "auth/token/revoke", {"token": "its own"}),
    "an hour": ("", "", {}),
}  # fmt: skip

READS: list[tuple[str, dict[str, Any], dict[str, Any]]] = [
    ("secret/data/a", {}, {}),
    ("secret/data/a", {"version": 1}, {}),
    ("secret/data/a", {"version": "none"}, {}),
    ("secret/data/a", {}, {"as_stored": True}),
    ("secret/data/a", {"version": 1}, {"as_stored": True, "vault_api": True}),
    ("secret/data/a", {"details": True, "accessed": True}, {}),
    ("secret/data/a", {"details": True, "stage": "AWSPREVIOUS"}, {}),
    ("secret/data/a", {"unknown": "x"}, {"vault_api": True}),
    ("secret/data/b", {}, {}),
    ("secret/data/..", {}, {}),
    ("secret/data/a", {}, {"needs": "something else"}),
    ("secret/data/a", {}, {"remote_address": "192.0.2.1:1"}),
]


class Device:
    """An audit device that records its entries."""

    name = "device"

    def __init__(self) -> None:
        self.entries: list[bytes] = []

    async def record(self, entry: bytes) -> None:
        self.entries.append(entry)


@settings(max_examples=examples(40), deadline=None)
@given(
    steps=st.lists(st.sampled_from(sorted(HAPPENS)), min_size=1, max_size=8),
    ttl_h=st.sampled_from([1, 3, 24]),
)
@example(steps=["one secret denied", "one secret allowed"], ttl_h=1)
def test_cached_read_equals_uncached(steps: list[str], ttl_h: int) -> None:
    async def main() -> None:
        device = Device()
        node = await CoreNode(audit=AuditBroker([device])).bootstrap()
        await node.ask(*HAPPENS["reading allowed"])
        await node.ask(*HAPPENS["written"])
        token = await node.token_by("auth/token/create", {"policies": ["app"], "ttl": f"{ttl_h}h"})

        async def read(
            path: str, data: dict[str, Any], more: dict[str, Any], *, together: bool = False
        ) -> tuple[Any, list[bytes]]:
            device.entries.clear()
            more = {"remote_address": "10.0.0.1:1", **more}
            request = node.request("read", path, data, token=token, id="1", **more)
            answer: Any
            try:
                # Use the second of two reads, which may reuse the decision of the first.
                answer = (await node.core.read_all([request] * 2))[1] if together else await node.core.handle(request)
            except HoldfastError as error:
                answer = error
            if isinstance(answer, HoldfastError):
                return (type(answer), answer.message, answer.field), device.entries[-2:]
            return (answer.data, answer.warnings, answer.mount_type), device.entries[-2:]

        for happens in ["nothing", *steps]:
            operation, path, data = HAPPENS[happens]
            if not operation:
                node.time += 3600
            else:
                with contextlib.suppress(HoldfastError):  # such as enabling a mount twice
                    await node.ask(operation, path, {"token": token} if happens == "revoked" else data)
            for asked in READS:
                answered = await read(*asked)
                assert answered == await read(*asked, together=True)
                with without_caches():
                    assert answered == await read(*asked)

    asyncio.run(main())
