"""Translates two actions to and from the peer calls of release 0.1.0: listing the members, and step-down.

A rolling upgrade needs both to work on every node, whichever version the leader runs.
"""

from typing import Any

import msgspec

from holdfast.core.request import Operation, Request, Response
from holdfast.proto.errors import InvalidArgument, OutcomeUnknown
from holdfast.storage.decoding import MALFORMED

_MEMBERS, _STEP_DOWN = "sys/storage/raft/configuration", "sys/step-down"

CALLS = {_MEMBERS: "raft.list-peers", _STEP_DOWN: "sys.step-down"}
"""For each `sys/` path that release 0.1.0 forwards with a dedicated peer call, the name of that call."""


def order(request: Request) -> bytes:
    """Encode a member list or step-down request in the format that a leader on release 0.1.0 expects."""
    credentials = {
        "token": request.token,
        "call_id": request.id,
        "remote_address": request.remote_address,
        "timeout_s": request.timeout_s,
    }
    return msgspec.msgpack.encode({"credentials": credentials})


def ordered(path: str, payload: bytes, *, forwarded_by: str) -> Request:
    """Decode a member list or step-down request from a follower on release 0.1.0."""
    try:
        sent = msgspec.msgpack.decode(payload, type=dict[str, dict[str, Any]])["credentials"]
        return Request(
            operation=Operation.READ if path == _MEMBERS else Operation.UPDATE,
            path=path,
            token=sent["token"],
            id=sent["call_id"],
            remote_address=sent["remote_address"],
            timeout_s=sent["timeout_s"],
            forwarded_by=forwarded_by,
        )
    except (*MALFORMED, KeyError):
        raise InvalidArgument(
            "cannot decode a forwarded operation; check that all nodes run the same version"
        ) from None


def encode_response(path: str, response: Response) -> bytes:
    """Encode a response for a 0.1.0 follower."""
    data = dict(response.data or {})
    if path == _MEMBERS:
        config = data.pop("config")
        data |= {"index": config["index"], "peers": [_nested(server) for server in config["servers"]]}
    return msgspec.msgpack.encode(data)


def decode_response(path: str, reply: bytes) -> Response:
    """Decode a response from a 0.1.0 leader."""
    try:
        data = msgspec.msgpack.decode(reply, type=dict[str, Any])
        if path == _MEMBERS:
            servers = [_flat(peer) for peer in data.pop("peers")]
            data = {"config": {"index": data.pop("index"), "servers": servers}, **data}
    except (*MALFORMED, KeyError):
        raise OutcomeUnknown("cannot decode the leader's response; check that all nodes run the same version") from None
    return Response(data=data)


def _nested(server: dict[str, Any]) -> dict[str, Any]:
    member = {name: server[name] for name in ("node_id", "api_address", "voter")}
    return {**server, "member": {**member, "cluster_address": server["address"]}}


def _flat(peer: dict[str, Any]) -> dict[str, Any]:
    member = peer.pop("member")
    return {**peer, **member, "address": member["cluster_address"], "last_contact_ms": max(peer["last_contact_ms"], 0)}
