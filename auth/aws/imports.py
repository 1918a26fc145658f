"""`import/`: stores the identity access list and the role tag deny list of a Vault snapshot."""

from collections.abc import Mapping, Sequence

import msgspec

from holdfast.auth.aws import instances, role_tags
from holdfast.core.plugin import (
    Boolean,
    Field,
    HandlerContext,
    Integer,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.forms import Objects

_INSTANCES: Mapping[str, Field] = {
    "instances": Objects(
        "Entries of the identity access list. Times are in Unix seconds.",
        members={
            "instance_id": Text("ID of the EC2 instance.", required=True, pattern=r"[\w-]+", rule="an instance ID"),
            "role": Text("Role with which the instance logged in."),
            "client_nonce": Text("Reauthentication nonce of the instance.", secret=True),
            "pending_time": Text("pendingTime of the instance's newest identity document."),
            "creation_time": Integer("When the instance first logged in.", required=True),
            "last_updated_time": Integer("When the entry was last updated.", required=True),
            "expiration_time": Integer("When the entry expires.", required=True),
            "disallow_reauthentication": Boolean("Whether the instance may not log in again.", default=False),
        },
    )
}
_TAGS: Mapping[str, Field] = {
    "tags": Objects(
        "Entries of the role tag deny list.",
        members={
            "role_tag": Text("Value of the role tag.", required=True),
            "creation_time": Integer("When the tag was denied, in Unix seconds.", required=True),
        },
    )
}


def paths() -> Sequence[PathSpec]:
    """Return the paths that import the two lists."""
    operations = {
        "identity-accesslist": OperationSpec(_import_instances, "Import EC2 instances.", _INSTANCES, imports=True),
        "roletag-denylist": OperationSpec(_import_tags, "Import denied role tags.", _TAGS, imports=True),
    }
    return [PathSpec(f"import/{name}", {Operation.UPDATE: spec}, spec.help) for name, spec in operations.items()]


async def _import_instances(ctx: HandlerContext, view: StorageView) -> Response:
    for item in ctx.data["instances"]:
        seen = instances.Seen(
            role=item["role"].lower(),
            nonce=instances.hash_nonce(item["client_nonce"]),
            pending_time=item["pending_time"],
            created=item["creation_time"],
            updated=item["last_updated_time"],
            expires_at=item["expiration_time"],
            closed=item["disallow_reauthentication"] or not item["client_nonce"],
        )
        view.put(f"instances/{item['instance_id']}", msgspec.msgpack.encode(seen))
    return Response()


async def _import_tags(ctx: HandlerContext, view: StorageView) -> Response:
    for item in ctx.data["tags"]:
        role_tags.deny(view, item["role_tag"], item["creation_time"])
    return Response()
