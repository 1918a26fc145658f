"""Decodes the lines that an audit device receives."""

import json

import msgspec

from holdfast.core.audit import AuditEntry
from holdfast.core.audit.entries import AuditCaller
from holdfast.gateways.common.call import address_of


def audit_caller(*, token: str = "", policies: tuple[str, ...] = (), **fields: object) -> AuditCaller:
    """Build the caller part of an entry. fields: further members of `auth`."""
    auth = {"client_token": token, "policies": policies, **fields}
    return AuditCaller(token, policies, msgspec.Raw(msgspec.json.encode(auth)))


def entry_of(line: bytes) -> AuditEntry:
    """Decode a line."""
    said = json.loads(line)
    if said["type"] == "event":
        return AuditEntry(
            type="event", time=said["time"], node_id=said["node_id"], operation=said["event"], data=said["data"]
        )
    request, auth, response = said["request"], said.get("auth", {}), said.get("response", {})
    return AuditEntry(
        type=said["type"],
        time=said["time"],
        request_id=request["id"],
        operation=request["operation"],
        path=request["path"],
        namespace_id=request["namespace"]["id"],
        namespace_path=request["namespace"].get("path", ""),
        node_id=said["node_id"],
        remote_address=address_of((request["remote_address"], request["remote_port"]))
        if "remote_port" in request
        else request.get("remote_address", ""),
        headers=request.get("headers"),
        forwarded_by=request.get("forwarded_from", ""),
        certificate=request.get("client_certificate_serial_number", ""),
        caller=audit_caller(
            token=auth.get("client_token", ""),
            accessor=auth.get("accessor", ""),
            display_name=auth.get("display_name", ""),
            policies=tuple(auth.get("policies", ())),
            entity_id=auth.get("entity_id", ""),
            identity_policies=tuple(auth.get("identity_policies", ())),
        ),
        data=request.get("data"),
        error=said.get("error_code", ""),
        phrase=said.get("error", ""),
        response=response.get("data"),
        lease_id=response.get("secret", {}).get("lease_id", ""),
        wrap_info=response.get("wrap_info"),
        network_rule=said.get("network_rule", ""),
    )
