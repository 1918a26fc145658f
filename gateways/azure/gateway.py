"""Azure Key Vault's API over ASGI: parses a request, passes it through the interceptor, and dispatches it by path.

`keys.py`, `secrets.py` and `certificates.py` translate the paths; `login.py` serves the token endpoints.
"""

from collections.abc import Awaitable, Callable, Mapping

from holdfast.common.json_codec import dumps
from holdfast.core.request import Operation
from holdfast.gateways.asgi import Receive, Scope, Send
from holdfast.gateways.azure import certificates, keys, login, secrets
from holdfast.gateways.azure.config import AzureConfig, resolve_host
from holdfast.gateways.azure.errors import error_response
from holdfast.gateways.azure.letter_case import serve_in_any_case
from holdfast.gateways.azure.managed_identity import exchange_jwt
from holdfast.gateways.azure.requests import AzureRequest, bearer_of, call_of, check_version, header, path_of, query_of
from holdfast.gateways.azure.token_renewal import choose_challenge
from holdfast.gateways.azure.vault import AzureResponse, Handle, Vault, unsupported_path
from holdfast.gateways.common.accesses import AccessTracker
from holdfast.gateways.common.accounts import CallAccount
from holdfast.gateways.common.bodies import Authenticate, BodyParser, is_large, receive_body
from holdfast.gateways.common.call import Call, address_of
from holdfast.gateways.common.elections import Elections
from holdfast.gateways.common.interceptor import Entry, Interceptor
from holdfast.proto.errors import HoldfastError, Unauthenticated

_SERVED: Mapping[str, Callable[[Vault], Awaitable[AzureResponse]]] = {
    "keys": keys.serve,
    "deletedkeys": keys.serve_deleted,
    "certificates": certificates.serve,
    "deletedcertificates": certificates.serve_deleted,
    "rng": keys.serve_random_bytes,
    "secrets": secrets.serve,
    "deletedsecrets": secrets.serve_deleted,
}
_ENTRIES = {kind: Entry(name=f"Azure/{kind}") for kind in (*_SERVED, "login")}
_HEADERS = [(b"cache-control", b"no-store"), (b"x-content-type-options", b"nosniff")]
_JSON = (b"content-type", b"application/json; charset=utf-8")


class AzureGateway:
    """The ASGI application for Azure Key Vault's paths. handle: `Core.handle`."""

    def __init__(
        self, interceptor: Interceptor, handle: Handle, authenticate: Authenticate, places: AzureConfig
    ) -> None:
        self._interceptor = interceptor
        self._handle = Elections(AccessTracker(handle)).serve
        self._bodies = BodyParser(authenticate)
        self._places = places

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        kind = ""
        with CallAccount(self._interceptor.budget, scope) as account:
            try:
                path = path_of(scope["raw_path"])
                kind = path[0]
                response = await self._serve(scope, receive, path, account)
                body = _encode(response)
                await account.hold_response(len(body))
            except HoldfastError as error:
                response = error_response(error, kind, scope["method"])
                if isinstance(error, Unauthenticated):
                    vault_host = resolve_host(header(scope["headers"], b"host"), self._places)
                    challenge = choose_challenge(vault_host, scope["headers"], self._interceptor.id_bytes)
                    response = response._replace(headers=(challenge,))
                body = _encode(response)
            headers = [*_HEADERS, *response.headers, (b"content-length", b"%d" % len(body))]
            if response.body is not None:
                headers.append(_JSON)
            await send({"type": "http.response.start", "status": response.status, "headers": headers})
            del response  # free its memory while the client reads the body
            await send({"type": "http.response.body", "body": body})

    async def _serve(
        self, scope: Scope, receive: Receive, path: tuple[str, ...], account: CallAccount
    ) -> AzureResponse:
        headers = scope["headers"]
        azure_request = AzureRequest(
            method=scope["method"],
            path=path,
            query=query_of(scope["query_string"]),
            vault_host=resolve_host(header(headers, b"host"), self._places),
            token=bearer_of(headers),
            body=await receive_body(receive, account),
        )
        if login.is_login(path):
            return await self._interceptor.serve(
                _ENTRIES["login"], _call_of, (scope, azure_request), self._login, azure_request
            )
        if not azure_request.token:  # clients start without a token, to get the challenge
            raise Unauthenticated("the request has no token: get one from the authority in the WWW-Authenticate header")
        check_version(azure_request.query)
        if path[0] not in _SERVED:
            raise unsupported_path()
        return await self._interceptor.serve(
            _ENTRIES[path[0]], _call_of, (scope, azure_request), self._respond, azure_request
        )

    async def _login(self, request: AzureRequest, call: Call) -> AzureResponse:
        return await login.serve(self._handle, self._places, request, call)

    async def _respond(self, request: AzureRequest, call: Call) -> AzureResponse:
        call = await exchange_jwt(self._handle, self._places, call)
        if is_large(request.body):
            await self._bodies.authenticate(call, Operation.UPDATE, request.path[0])
        return await serve_in_any_case(Vault(self._handle, call, request, self._places), _SERVED[request.path[0]])


def _encode(response: AzureResponse) -> bytes:
    return b"" if response.body is None else dumps(response.body).encode()


def _call_of(source: tuple[Scope, AzureRequest], call_id: str) -> Call:
    scope, request = source
    tls = scope["extensions"].get("tls") or {}
    return call_of(call_id, request, address_of(scope.get("client")), tuple(tls.get("client_cert_chain", ())))
