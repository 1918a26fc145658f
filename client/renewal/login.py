"""Sends the logins and renewals of an `Auth`, and keeps a wrong credential from locking its account."""

import dataclasses
import hashlib
import math
import os
import threading
import weakref
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from typing import Any

from holdfast.client.api import Logical
from holdfast.client.calls.logical import log_in_unattended
from holdfast.client.config import ClientConfig, checked_token, has_tls_pipe
from holdfast.client.local_errors import LocalError
from holdfast.client.logical_response import LogicalResponse
from holdfast.client.renewal.methods import Auth
from holdfast.client.renewal.own_token import remaining_ttl_s
from holdfast.client.renewal.token_keeper import TokenKeeper
from holdfast.client.session import ClientState
from holdfast.client.sync import FORK_HANDLERS, Client
from holdfast.common.clock import elapsed_s
from holdfast.proto.errors import LOGIN_METHOD, NO_LOCKOUT, FailedPrecondition, HoldfastError, NotFound, Unauthenticated

REJECTED_S = 3600.0
"""How long a rejected password or secret ID is not sent again.

The server counts equal `userpass` and AppRole logins once, but a directory behind it may have a lockout of its own.
"""

_METHODS_WITH_LOCKOUT = ("approle", "ldap", "radius", "userpass")

_rejections: dict[bytes, float] = {}
"""When each request was rejected, by digest. All clients share it, because a program may create one for each use."""

_turns = weakref.WeakValueDictionary[tuple[int, bytes], threading.Lock]()
"""Lets equal logins go one at a time. The key has the process ID, because a forked child inherits held locks."""


def forget_rejections() -> None:
    """Allow the credentials that were rejected to be sent again."""
    _rejections.clear()


class Login:
    """Logs in at the cluster of `config`. Each request has a new connection, which reads the TLS files again."""

    def __init__(self, auth: Auth, config: ClientConfig) -> None:
        self._auth = auth
        self.use(config)

    def __repr__(self) -> str:
        return f"<Login with {self._auth!r}>"

    def use(self, config: ClientConfig) -> None:
        """Log in at this cluster from now on. Raises LocalError."""
        self.config = self._auth.connection(dataclasses.replace(config, token="", wrap_ttl_s=0))

    def connect(self, token: str) -> Client:
        """Return a new client with the settings of the login. The caller must close it."""
        return Client(dataclasses.replace(self.config, token=token))

    def log_in(self) -> Mapping[str, Any]:
        """Log in and return the response's `auth` object. Raises HoldfastError."""
        path, data = self._auth.request()
        if not path:
            return self._look_up(checked_token(data["token"]))
        path = f"auth/{self._auth.mount}/{path}"
        digest = hashlib.sha256(ascii((self.config.targets, self.config.namespace, path, data)).encode()).digest()
        with _turns.setdefault((os.getpid(), digest), threading.Lock()):
            response = self._send(path, data, digest)
        auth = response.auth or {}
        if auth.get("mfa_requirement"):
            raise FailedPrecondition(
                "this login requires MFA, which a program cannot provide: exempt it from the login enforcement."
            )
        if not auth.get("client_token"):
            raise HoldfastError(f"the login response contains no token. Check that {path} is an auth method's login.")
        return auth

    def _send(self, path: str, data: Mapping[str, str], digest: bytes) -> LogicalResponse:
        if (wait_s := _rejections.get(digest, -math.inf) + REJECTED_S - elapsed_s()) > 0:
            raise Unauthenticated(
                f"auth/{self._auth.mount} rejected these credentials. To avoid a lockout, they are not sent again for"
                f" {math.ceil(wait_s / 60)} min. Replace them, or restart the program."
            )
        try:
            with self.connect("") as client:
                return client.logical._run(log_in_unattended(path, data))  # noqa: SLF001
        except Unauthenticated as error:
            if LOGIN_METHOD not in error.details:  # a login path would not have required a token
                raise NotFound(
                    f"no auth method is enabled at auth/{self._auth.mount}/. See `holdfast auth list` for its path."
                ) from None
            if error.details[LOGIN_METHOD] in _METHODS_WITH_LOCKOUT and NO_LOCKOUT not in error.details:
                _remember_rejection(digest)
            raise

    def _look_up(self, token: str) -> Mapping[str, Any]:
        with self.connect(token) as client:
            data = client.logical.read("auth/token/lookup-self").data or {}
        return {"client_token": token, "lease_duration": remaining_ttl_s(data), "renewable": data.get("renewable")}


def _remember_rejection(digest: bytes) -> None:
    now_s = elapsed_s()
    for earlier, rejected_s in _rejections.copy().items():
        if rejected_s + REJECTED_S <= now_s:
            _rejections.pop(earlier, None)
    _rejections[digest] = now_s


def keep_logged_in(client: object, state: ClientState, auth: Auth, clock: Callable[[], float]) -> None:
    """Give a client's state a keeper, which stops when the client is collected. Raises LocalError."""
    if not isinstance(auth, Auth):
        raise LocalError("auth must be a login, such as AppRole(...). A token belongs in ClientConfig.", field="auth")
    login = Login(auth, state.config)
    if has_tls_pipe(vars(login.config)):
        raise LocalError("the TLS files are read for each login, so they cannot be pipes.", field="tls")

    def log_in() -> Mapping[str, Any]:
        try:
            return login.log_in()
        except HoldfastError:
            raise
        except Exception as error:  # noqa: BLE001 - from the program's own function, and it may quote credentials
            raise LocalError(f"cannot get the credentials: {type(error).__name__}.", field="auth") from None

    @contextmanager
    def connect() -> Iterator[Logical]:
        with login.connect(state.token) as connection:
            yield connection.logical

    def use_token(token: str) -> None:
        state.token = token

    state.token = ""
    state.keeper = keeper = TokenKeeper(log_in, connect, clock, use_token=use_token)
    FORK_HANDLERS[keeper] = TokenKeeper.reset_after_fork
    weakref.finalize(client, keeper.close_soon)


def keeper_of(client: Client, warn: Callable[[str], None]) -> TokenKeeper:
    """Return the keeper of a client with `auth`, or else one that renews its token. The caller starts and closes it."""
    keeper = client._state.keeper or TokenKeeper(None, lambda: nullcontext(client.logical), elapsed_s)  # noqa: SLF001
    keeper.warn = warn
    return keeper
