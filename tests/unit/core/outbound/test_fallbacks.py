"""Which errors start a fallback, and who learns of it for how long."""

from contextlib import nullcontext
from datetime import UTC, datetime

import pytest
from structlog.testing import capture_logs
from support.inputs.client_certificates import Authority
from support.node.attention import attention_paths
from support.node.core_node import CoreNode

from holdfast.auth.cert import CertMethod
from holdfast.core.fairness.queue import NODE
from holdfast.core.outbound.caller import calling_for
from holdfast.core.outbound.destinations import PER_MOUNT_MAX
from holdfast.core.outbound.fallback_log import RETENTION_S, find_in_use
from holdfast.core.outbound.fallbacks import Fallback
from holdfast.core.outbound.resources import resources
from holdfast.proto.errors import Cancelled, NotAttempted, Rejected, Sealed, Unavailable, Unreachable, from_wire

TYPES = (Unreachable, Rejected, NotAttempted, Cancelled)
FALLBACK = Fallback("config", "a check is skipped")


@pytest.mark.parametrize("error", TYPES)
def test_type_is_plain_unavailable_on_the_wire(error: type[Unavailable]) -> None:
    assert issubclass(error, Unavailable)
    assert type(from_wire(error.reason, "message")) is Unavailable


@pytest.mark.parametrize("error", [*TYPES, Unavailable, Sealed])
def test_only_unreachable_starts_a_fallback(error: type[Unavailable]) -> None:
    with nullcontext() if error is Unreachable else pytest.raises(error), FALLBACK.if_unreachable():
        raise error("message")


async def test_use_is_logged_once_outlasts_other_successes_and_expires() -> None:
    fallbacks = resources().fallbacks
    fallbacks.clock = lambda: 0
    with calling_for("uuid", NODE), capture_logs() as logs:
        for _ in range(3):
            FALLBACK.report_use("timed out")
        for number in range(PER_MOUNT_MAX):
            Fallback(f"role/{number}", FALLBACK.effect).report_end()
    assert [line["event"] for line in logs] == ["fallback_in_use"]
    assert len(fallbacks.observations()) == PER_MOUNT_MAX
    assert [use.path for use in find_in_use(fallbacks.observations())] == ["config"]
    fallbacks.clock = lambda: RETENTION_S
    assert not fallbacks.observations()


async def test_overdue_crl_in_use_is_listed_for_those_who_may_read_it() -> None:
    node = await CoreNode(methods=[CertMethod()]).bootstrap()
    authority = Authority("Office", datetime.fromtimestamp(node.time, UTC))
    for name in ("team", "other"):
        await node.ask("update", f"sys/namespaces/{name}")
    await node.ask("update", "team/sys/auth/cert", {"type": "cert"})
    await node.ask("update", "team/auth/cert/certs/web", {"certificate": authority.pem})
    for days, expected in ((0, ["auth/cert/crls/office"]), (7, []), (0, ["auth/cert/crls/office"])):
        await node.ask("update", "team/auth/cert/crls/office", {"crl": authority.revoke(days=days)})
        node.time += 3600
        await node.auth("team/auth/cert/login", token="", certificates=authority.issue().chain)
        assert await attention_paths(node, namespace="team") == expected

    assert await attention_paths(node) == ["team/auth/cert/crls/office"]
    assert await attention_paths(node, namespace="other") == []
    await node.ask("update", "sys/policies/acl/report", {"policy": 'path "sys/attention" {capabilities = ["read"]}'})
    assert await attention_paths(node, token=await node.token_by("auth/token/create", {"policies": ["report"]})) == []
    await node.ask("delete", "team/sys/auth/cert")
    assert await attention_paths(node) == []
