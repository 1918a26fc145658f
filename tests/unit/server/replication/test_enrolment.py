"""A secondary's activation that fails after the primary has accepted the token. Virtual time."""

import base64
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import msgspec
import pytest
from support.virtual.clusters import clusters
from support.virtual.clusters.keyed import KeyedCluster
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication.records import Mode
from holdfast.core.audit.devices import AuditDevices
from holdfast.proto.errors import Conflict, FailedPrecondition
from holdfast.server.replication import activation, enrolment, secondary_token
from holdfast.server.replication.activation import ActivationResponse
from holdfast.server.replication.inheritance import Inheritance
from holdfast.storage.batch import MAX_BATCH_BYTES
from holdfast.storage.feature_level import FeatureLevel


async def enrolment_of(cluster: KeyedCluster) -> enrolment.Enrolment:
    async def check_members() -> int:
        return max(FeatureLevel)

    return enrolment.Enrolment(
        await cluster.leading(),
        raft=cluster.raft,
        consensus=cluster.raft,
        seal=cluster.seal,
        api_authority=lambda: "unused",
        check_members=check_members,
        inheritance=Inheritance(
            digests={},
            devices=AuditDevices({}, node_id="a", runtime=cluster.runtime("a")),
            consensus=cluster.raft,
            barrier=lambda: cluster.seal.barrier,
        ),
        runtime=cluster.runtime("a"),
    )


@virtual
async def test_used_token_error_has_working_hint(monkeypatch: pytest.MonkeyPatch) -> None:
    async with clusters("london", "paris", keys=True) as (london, paris):
        primary, secondary = await enrolment_of(london), await enrolment_of(paris)
        transitions = (await london.leading()).transitions
        await transitions.enable_primary(Mode.DR)

        async def activate(_function: object, _token: object, request: Any, **_: object) -> ActivationResponse:
            _, response = await primary.admit(activation.pack(request))
            return msgspec.msgpack.decode(base64.b64decode(response), type=ActivationResponse)

        async def follow_with_a_new_token() -> None:
            token = await primary.invite("paris", ttl_s=60, mode=Mode.DR, public_key="")
            await secondary.follow(secondary_token.decode(token), Mode.DR)

        monkeypatch.setattr(enrolment, "asyncio", SimpleNamespace(to_thread=activate))
        monkeypatch.setattr(enrolment, "certificates", lambda _: None)  # these clusters have no TLS
        with (
            patch.object(paris.raft, "exclusive", side_effect=Conflict("the leader changed")),
            pytest.raises(FailedPrecondition, match=r"^the leader changed\. .* revoke the secondary 'paris' at the"),
        ):
            await follow_with_a_new_token()

        await transitions.revoke("paris")
        await follow_with_a_new_token()
        await paris.catch_up(london)


@virtual
async def test_cluster_with_too_much_local_data_gets_removal_hint() -> None:
    async with clusters("london", "rome", keys=True) as (london, rome):
        for name in "ab":
            await rome.put(f"local/token/id/{name}", bytes(MAX_BATCH_BYTES // 2))
        with pytest.raises(FailedPrecondition, match=r"too many tokens.*use a new cluster"):
            await rome.follow(london, Mode.PERFORMANCE)
