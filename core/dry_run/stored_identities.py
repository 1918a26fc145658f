"""Restates a request for an entity or group with its stored name or ID, which is what the handler checks."""

import msgspec

from holdfast.core.identity import identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.mounts.router import Route
from holdfast.core.mounts.scope import Scope
from holdfast.storage.transaction import Transaction


async def with_stored_identity(txn: Transaction, scope: Scope, route: Route) -> Route:
    """Return a route whose capture has the stored letter case of a name, or the ID that an entity was merged into."""
    directory, fields = Directory(txn.view(identity_prefix(scope))), dict(route.fields)
    match route.mount_path + route.path_spec.pattern:
        case "identity/entity/id/{id}" if entity := await directory.moved(fields["id"]):
            fields["id"] = entity.id
        case "identity/entity/name/{name...}" if entity := await directory.entity_named(fields["name"], any_case=True):
            fields["name"] = entity.name
        case "identity/group/name/{name...}" if group := await directory.group_named(fields["name"], any_case=True):
            fields["name"] = group.name
    return msgspec.structs.replace(route, fields=fields)
