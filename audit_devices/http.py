"""The `http` audit device: POSTs entries as newline-delimited JSON (application/x-ndjson).

An entry counts as recorded once the receiver responds with a 2xx status. Entries that arrive while a request is in
flight are batched into the next one. After a timeout the same lines are sent again, so a receiver may see duplicates.
"""

import asyncio
import functools
import re
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

from holdfast.audit_devices.common.delivery import BatchRejected, Sender
from holdfast.audit_devices.common.destinations import UNRESTRICTED, Destinations
from holdfast.audit_devices.common.options import reload_tls_context, tls_context, write_timeout_s
from holdfast.common import http
from holdfast.common.file_kinds import is_file
from holdfast.common.path_threads import run_for_path
from holdfast.common.proxy import node_proxy
from holdfast.common.text_files import decode_text
from holdfast.core.plugin import Field, Text
from holdfast.core.plugin.fields import parse
from holdfast.core.plugin.internal.audit_device import AuditSink, Chain
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

LINE_BYTES_MAX = 16 * 1024 * 1024

_ANSWER_BYTES_MAX = 64 * 1024

_AGAIN = (408, 425, 429)
"""The 4xx statuses that are retried, because they do not reject the content."""

_UNAUTHORIZED = (401, 403)

_AUTHORIZATION_BYTES_MAX = 8192

_WITH_SCHEME = re.compile(r"[A-Za-z][A-Za-z0-9_-]* +\S.*")
"""An authentication scheme and its credentials, such as "Bearer abc" (RFC 9110, section 11.4)."""

_OPTIONS: Mapping[str, Field] = {
    "uri": Text('URL to POST entries to, such as "https://collector.example/audit".', bytes_max=4096),
    "ca_file": Text(
        "Path, on every node, of the CA certificates that verify an https receiver. Defaults to the system's CAs.",
        bytes_max=4096,
    ),
    "authorization_file": Text(
        "Path, on every node, of a file with the value of the Authorization header. Requires https.", bytes_max=4096
    ),
    "write_timeout": Text('Timeout of each request. Defaults to "1500ms".'),
}


class HttpDevice:
    """The `http` audit device type."""

    type = "http"
    options: Mapping[str, Field] = _OPTIONS

    def __init__(self, destinations: Destinations = UNRESTRICTED) -> None:
        self._destinations = destinations

    def check(self, options: Mapping[str, str]) -> None:
        _Settings(options)

    def check_destination(self, options: Mapping[str, str], *, node_id: str) -> None:  # noqa: ARG002
        """Raise FailedPrecondition if this node would reject the destination. Blocks, and changes nothing."""
        settings = _Settings(options)
        address = urlsplit(settings.uri)
        self._destinations.check_address(address.hostname or "", address.port or (443 if settings.tls else 80), "uri")
        if settings.authorization_file:
            _authorization(settings.authorization_file, self._destinations)

    async def open(self, options: Mapping[str, str], chain: Chain, *, node_id: str) -> AuditSink:
        settings = _Settings(options)

        def prepare() -> _Posts:
            self.check_destination(options, node_id=node_id)
            return _Posts(settings, self._destinations)

        posts = await run_for_path(("audit http", settings.ca_file, settings.authorization_file), prepare)
        sender = Sender(posts, chain, timeout_s=settings.timeout_s, line_bytes_max=LINE_BYTES_MAX)
        return await sender.open()


class _Settings:
    """The parsed options of an `http` audit device."""

    def __init__(self, options: Mapping[str, str]) -> None:
        value = parse(options, _OPTIONS)
        self.uri = value["uri"]
        self.tls, self.target = _parts(self.uri)
        self.ca_file = _file(value, "ca_file")
        if self.ca_file and not self.tls:
            raise InvalidArgument('ca_file requires an "https://" uri', field="ca_file")
        self.authorization_file = _file(value, "authorization_file")
        if self.authorization_file and not self.tls:
            raise InvalidArgument('authorization_file requires an "https://" uri', field="authorization_file")
        self.timeout_s = write_timeout_s(value["write_timeout"])


def _parts(uri: str) -> tuple[bool, str]:
    """Validate the URI. Return whether it uses TLS, and its path and query."""
    wrong = InvalidArgument(
        'uri must be "http://host[:port]/path" or "https://host[:port]/path", without credentials', field="uri"
    )
    if not uri.isascii() or any(not "!" <= character <= "~" for character in uri):
        raise wrong
    try:
        parts = urlsplit(uri)
        parts.port  # noqa: B018  (raises for an invalid port)
    except ValueError:
        raise wrong from None
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.fragment or "@" in parts.netloc:
        raise wrong
    target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    return parts.scheme == "https", target


def _file(value: Mapping[str, str], name: str) -> str:
    path = value[name]
    if path and not path.startswith("/"):
        raise InvalidArgument(f"{name} must be an absolute path", field=name)
    return path


class _Posts:
    """A Transport over one keep-alive HTTP connection. The client blocks, so each connection has its own thread."""

    def __init__(self, settings: _Settings, destinations: Destinations) -> None:
        self._destinations = destinations
        self._settings = settings
        self._headers = {"Content-Type": "application/x-ndjson"}
        self._context = tls_context(settings.ca_file) if settings.tls else None
        if settings.authorization_file:
            self._headers["Authorization"] = _authorization(settings.authorization_file, destinations)
        self._connection: http.Connection | None = None
        self._thread: ThreadPoolExecutor | None = None
        self.acknowledges = True

    async def connect(self, timeout_s: float) -> bool:
        if self._connection is not None and not self._connection.has_moved:
            return False
        await self.close()
        self._context = await reload_tls_context(self._context, self._settings.ca_file)
        connection = http.Connection(self._settings.uri, tls=self._context, proxy=node_proxy())
        self._connection, self._thread = connection, ThreadPoolExecutor(1, thread_name_prefix="audit-http")
        try:
            await asyncio.get_running_loop().run_in_executor(self._thread, connection.connect, timeout_s)
        except BaseException:
            await self.close()
            raise
        return True

    async def send(self, lines: Sequence[bytes]) -> None:
        body = b"".join(line + b"\n" for line in lines)
        status = await self._post(body)
        if status in _UNAUTHORIZED and await self._reload_authorization():
            status = await self._post(body)
        if 200 <= status < 300:
            return
        if 300 <= status < 500 and status not in _AGAIN:
            raise BatchRejected(f"HTTP status {status}")
        raise ConnectionError(f"the receiver returned HTTP status {status}")

    async def _post(self, body: bytes) -> int:
        assert self._connection is not None
        limits = http.Limits(self._settings.timeout_s, _ANSWER_BYTES_MAX, truncate=True)
        post = functools.partial(
            self._connection.request, "POST", self._settings.target, limits=limits, body=body, headers=self._headers
        )
        return (await asyncio.get_running_loop().run_in_executor(self._thread, post)).status

    async def _reload_authorization(self) -> bool:
        """Reread authorization_file after a rejection. Returns whether the value changed."""
        file, before = self._settings.authorization_file, self._headers.get("Authorization")
        if file:
            try:
                read = functools.partial(_authorization, file, self._destinations)
                self._headers["Authorization"] = await run_for_path(("audit authorization", file), read)
            except FailedPrecondition:
                return False
        return self._headers.get("Authorization") != before

    async def close(self) -> None:
        connection, thread, self._connection, self._thread = self._connection, self._thread, None, None
        if connection is not None and thread is not None:
            connection.abort()
            thread.submit(connection.close)
            thread.shutdown(wait=False)


def _authorization(path: str, destinations: Destinations) -> str:
    """Read the header's value. It is sent to a receiver that the API names, so it must not be another credential."""
    destinations.check_path(path, "authorization_file")
    try:
        if not is_file(Path(path)):
            raise FileNotFoundError
        with Path(path).open("rb") as file:
            content = file.read(2 * _AUTHORIZATION_BYTES_MAX)
    except OSError, ValueError:
        raise FailedPrecondition("authorization_file cannot be read on this node") from None
    value = decode_text(content, "authorization_file", FailedPrecondition).strip()
    if not value or len(value) > _AUTHORIZATION_BYTES_MAX or not (value.isascii() and value.isprintable()):
        raise FailedPrecondition("authorization_file must contain one line: the value of the Authorization header")
    if not _WITH_SCHEME.fullmatch(value) and not destinations.lists(path):
        raise FailedPrecondition(
            'authorization_file must begin with a scheme, such as "Bearer ": add the scheme, or list the file in'
            " audit.allowed_destinations of every node"
        )
    return value
