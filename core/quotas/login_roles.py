"""Finds the role of a login before it is served, for rate limits on one role.

A login's role is looked up only if the namespace has a quota with a role. An auth method whose logins need not name
their role implements `login_role`; for the others, `role` and `login/<name>` are matched. Case is ignored.
"""

import re
from collections.abc import Mapping

from holdfast.cluster.runtime import Runtime
from holdfast.core.mounts.table import mount_table
from holdfast.core.namespaces import NamespacePath
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.fields import coerce_text
from holdfast.core.plugin.internal.hooks import NO_HOOKS, Hooks
from holdfast.core.request import Request
from holdfast.proto.errors import Fatal, HoldfastError
from holdfast.storage.transaction import Transaction

_LOGIN = re.compile(r"(auth/.+?/)login(?:/(.+))?")


async def find_login_role(
    request: Request, place: NamespacePath, txn: Transaction, methods: Mapping[str, Hooks], runtime: Runtime
) -> str:
    """Return a login's role, or "" for any other request.

    It is what the auth method's `login_role` hook returns, else the name after `login/` or the `role` parameter.
    """
    login = _LOGIN.fullmatch(place.path)
    if login is None or not request.operation.writes:
        return ""
    data = {name: text for name, value in request.data.items() if isinstance(text := coerce_text(value), str)}
    mount = (await mount_table(txn, place.scope)).mounts.get(login[1])
    resolve = None if mount is None else methods.get(mount.type, NO_HOOKS).login_role
    if mount is None or resolve is None:
        return login[2] or data.get("role", "")
    ctx = HandlerContext(
        operation=request.operation,
        path="login",
        fields={},
        data=data,
        now=runtime.now(),
        random_bytes=runtime.random_bytes,
        remote_address=request.remote_address,
        certificates=request.certificates,
    )
    try:
        return str(await resolve(ctx, txn.view(mount.records(place.scope))))
    except Fatal:
        raise
    except HoldfastError:  # the login fails in the same way
        return ""
