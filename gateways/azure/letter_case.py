"""Makes names case-insensitive, as in Azure, although storage and policies distinguish letter case.

A request first uses the name as given, so an exact match wins and costs nothing extra. If that fails, core finds the
stored name (`core/pipeline/stored_names.py`), and the request is repeated and authorized with that name. A request that
may create an object finds the stored name first, because it would not fail. Its write checks again, and if another
spelling was created in between, both steps are repeated.
"""

from collections.abc import Awaitable, Callable, Sequence

import msgspec

from holdfast.core.pipeline.stored_names import NAME_TAKEN, OTHER_SPELLING, REQUESTS_MAX, STORED_NAME_PATH
from holdfast.core.request import Operation
from holdfast.gateways.azure.managed import belongs_to_certificate
from holdfast.gateways.azure.vault import AzureResponse, Vault
from holdfast.proto.errors import AlreadyExists, InvalidArgument, NotFound, PermissionDenied, Unauthenticated


async def serve_in_any_case(vault: Vault, serve: Callable[[Vault], Awaitable[AzureResponse]]) -> AzureResponse:
    """Serve a request with the stored spelling of the name in its path. Raises AlreadyExists if that is ambiguous."""
    path = vault.asked.path
    index = 2 if path[:2] == ("certificates", "issuers") else 1
    if len(path) <= index or not path[index]:
        return await serve(vault)
    if _creating_requests(vault):
        try:
            return await _create(vault, index, serve)
        except AlreadyExists as error:
            if error.details != OTHER_SPELLING:
                raise
        return await _create(vault, index, serve)
    try:
        return await serve(vault)
    except (NotFound, PermissionDenied, InvalidArgument) as error:
        if isinstance(error, InvalidArgument) and error.field != "name":  # transit reports a missing key like this
            raise
        failure = error
    try:
        is_renamed = await _use_stored_name(vault, index, [f"{operation} {path}" for operation, path in vault.sent])
    except Unauthenticated:  # the first attempt used up the token
        is_renamed = False
    if not is_renamed:
        raise failure
    return await serve(vault)


async def _create(vault: Vault, index: int, serve: Callable[[Vault], Awaitable[AzureResponse]]) -> AzureResponse:
    """Serve a request that may create an object, with the stored spelling of its name if there is one."""
    if await _use_stored_name(vault, index, _creating_requests(vault)) is not None:
        vault.creates = _creating_requests(vault)[0].removeprefix("create ")
    return await serve(vault)


def _creating_requests(vault: Vault) -> Sequence[str]:
    """Return the core request that may create the object, and reads of other objects that would occupy its name."""
    secrets, keys, managed = vault.places.secrets, vault.places.keys, f"{vault.places.certificates}/managed"
    match vault.asked.method, vault.asked.path:
        case "PUT", ("secrets", name):
            return [f"create {secrets}/data/{name}", f"read {managed}/private/{name}/latest"]
        case ("PUT", ("keys", name)) | ("POST", ("keys", name, "create")):
            return [f"create {keys}/versions/{name}", f"read {managed}/keys/{name}/latest"]
        case "PUT" | "PATCH", ("certificates", "issuers", name):
            return [f"create {managed}/issuers/{name}"]
        case "POST", ("certificates", name, "create" | "import" as action):
            route = "certificates" if action == "create" else "import"
            return [
                f"create {managed}/{route}/{name}",
                f"read {keys}/versions/{name}/latest",
                f"read {secrets}/data/{name}",
            ]
        case _:
            return ()


async def _use_stored_name(vault: Vault, index: int, requests: Sequence[str]) -> bool | None:
    """Replace the name at `index` of the request's path by its stored spelling. Return whether the two differ, or None
    if names are case-sensitive for this client.
    """
    if not requests:
        return False
    path = vault.asked.path
    try:
        response = await vault.send(Operation.READ, STORED_NAME_PATH, {"requests": list(requests[:REQUESTS_MAX])})
    except PermissionDenied as error:
        if error.details == NAME_TAKEN:
            raise
        return None  # a network rule on sys/ must not block the requests that it does not cover
    if response.get("occupied") and path[0] == "secrets":  # the new secret would hide the certificate's
        raise belongs_to_certificate("secret")
    stored = response["name"]
    if stored.lower() != path[index].lower():
        return False
    vault.asked = msgspec.structs.replace(vault.asked, path=(*path[:index], stored, *path[index + 1 :]))
    return True
