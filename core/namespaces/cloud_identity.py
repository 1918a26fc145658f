"""Decides which mounts may use the node's own AWS, Google, Azure or Kubernetes identity.

Whoever configures such a mount gets that identity's rights, so only the root namespace and those that node.yaml lists
may. A mount can still revoke what it has issued. Its namespace is taken from its storage, which a request, a renewal
and a periodic task all have.

A binary plugin can ask the metadata service or read the pod's token, and no variable stops every program from doing so.
It therefore runs only in those namespaces too.
"""

import json
import os
from collections.abc import Iterable

from holdfast.core.mounts.scope import NAMESPACE_DATA
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin.internal.context import StorageView
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.view import View, transaction_of

NOT_ALLOWED = (
    "this namespace may not use the node's cloud identity: write credentials to the mount's configuration, or ask an"
    " operator to add the namespace to cloud_identity_namespaces in node.yaml"
)

NO_PLUGINS = (
    "this namespace may not use binary plugins, because they can act with the node's cloud identity: use the plugin in"
    " the root namespace, or ask an operator to add this one to cloud_identity_namespaces in node.yaml"
)

_VARIABLE = "HOLDFAST_CLOUD_IDENTITY_NAMESPACES"
"""Passes the setting to worker processes."""


def export(namespaces: Iterable[str]) -> None:
    """Set the paths of the namespaces that this process and its children allow besides the root."""
    os.environ[_VARIABLE] = json.dumps([f"{path.strip('/')}/" for path in namespaces])


async def is_allowed(view: StorageView) -> bool:
    """Return whether the mount with this storage may use the node's identity."""
    if not isinstance(view, View):  # outside a node
        return True
    _, folder, *rest = view.prefix.split("/")
    if folder != NAMESPACE_DATA:
        return True
    if await view.feature_level() < FeatureLevel.V0_10:  # the previous release rejects the setting
        return True
    path = (await stored_namespaces(transaction_of(view))).paths_by_uuid.get(rest[0])
    return path in json.loads(os.environ.get(_VARIABLE, "[]"))


async def require(view: StorageView) -> None:
    """Raise FailedPrecondition unless the mount with this storage may use the node's identity."""
    if not await is_allowed(view):
        raise FailedPrecondition(NOT_ALLOWED)
