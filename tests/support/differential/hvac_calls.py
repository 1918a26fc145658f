"""Sends the request that an hvac method builds to all compared servers."""

import contextlib
from collections.abc import Collection, Iterator
from typing import Any, NoReturn
from urllib.parse import unquote, urlencode

from hvac.adapters import RawAdapter
from support.differential.session import Result, Session


class _Captured(Exception):
    """Stops an hvac method at its request. The arguments are the method, path, body and headers."""


class _CapturingAdapter(RawAdapter):  # type: ignore[misc]
    def request(self, method: str, url: str, **options: Any) -> NoReturn:
        query = f"?{urlencode(options['params'])}" if options.get("params") else ""
        path = unquote(url).lstrip("/").removeprefix("v1/")  # hvac quotes placeholders
        raise _Captured(method.upper(), path + query, options.get("json"), options.get("headers"))


class HvacCalls:
    """Calls the methods of one hvac API class, such as hvac.api.secrets_engines.Pki, by name."""

    def __init__(self, session: Session, api_class: type) -> None:
        self._session, self._api = session, api_class(_CapturingAdapter())
        self.uncalled = {name for name, member in vars(api_class).items() if callable(member) and name[0] != "_"}

    def __call__(self, method: str, /, *args: Any, error: str | None = None, **kwargs: Any) -> Result:
        """Compare the responses to a method's request. error: as in `Session.request`."""
        self.uncalled.discard(method)
        try:
            getattr(self._api, method)(*args, **kwargs)
        except _Captured as request:
            verb, path, body, headers = request.args
            return self._session.request(verb, path, body, headers=headers, error=error)
        raise AssertionError(f"{method} sent no request")


@contextlib.contextmanager
def hvac_calls(session: Session, api_class: type, *, omitted: Collection[str] = ()) -> Iterator[HvacCalls]:
    """Yield a caller, then fail unless it called every method of the class except those in `omitted`."""
    calls = HvacCalls(session, api_class)
    yield calls
    assert calls.uncalled == set(omitted)
