"""Rotators, which generate a secret's next value and apply it to the target system.

Operators configure them, because they determine which hosts nodes connect to.

rotators/<name>   a `Rotator`
"""

import re
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.common.insecure import is_loopback
from holdfast.core.plugin import Duration, Field, HandlerContext, IfEmpty, Response, StorageView, Text, Texts
from holdfast.core.plugin.helpers.http_json import check_url, trust_of
from holdfast.core.plugin.internal.inventory import Inventory, StoredObjects
from holdfast.core.plugin.internal.needs import PSYCOPG, PYMYSQL
from holdfast.core.plugin.names import names_in
from holdfast.core.plugin.presentation import Format
from holdfast.core.plugin.records import find, save
from holdfast.proto.errors import InvalidArgument, NotFound

_TLS_MODE = re.compile(r"[\s?&](?:sslmode|tls)\s*=\s*[^\s&]")
_LOOPBACK_URL = re.compile(
    r"(?:://|@|@tcp\(|\bhost=)(?:localhost|127(?:\.\d+){3}|\[::1\])(?::\d+|:{{port}})?(?:[/)\s?]|$)"
)

FOLDER = "rotators"

PASSWORD, HTTP = "password", "http"
DATABASES: Mapping[str, str] = {"postgresql": "postgresql-database-plugin", "mariadb": "mysql-database-plugin"}

TIMEOUT_S_DEFAULT = 30
TIMEOUT_S_MAX = 300
"""A mount runs one rotation step at a time, so a function that hangs delays the others by this long."""

NO_ROTATOR = {"kind": "no_rotator"}

ROTATOR: Mapping[str, Field] = {
    "type": Text(
        "The method by which the rotator changes a secret.", choices=(PASSWORD, HTTP, *DATABASES), required=True
    ),
    "url": Text(
        "For type http: the URL that receives each rotation step, as an AWS Lambda rotation function would.",
        bytes_max=2048,
    ),
    "ca": Text(
        "For type http: the CA certificate of the server, in PEM.", bytes_max=65_536, value_format=Format.MULTILINE
    ),
    "authorization": Text("For type http: the value of the Authorization header.", bytes_max=4096, secret=True),
    "timeout": Duration("For type http: the time limit of each step, at most 5 minutes.", default=TIMEOUT_S_DEFAULT),
    "hosts": Texts(
        'For database types: the hosts that secrets may name, such as "db-*.example.org".', if_empty=IfEmpty.NOTHING
    ),
    "connection_url": Text(
        "For database types: the connection URL, in the format of the database engine.", bytes_max=2048
    ),
    "admin": Text(
        "For database types: the path of the administrator's secret, for rotation with alternating users.",
        bytes_max=1024,
    ),
    "exclude_characters": Text("Characters to exclude from new passwords.", bytes_max=1024),
}


class Rotator(msgspec.Struct, frozen=True, kw_only=True):
    """A rotator's configuration. ROTATOR describes the fields."""

    format: int = 1
    type: str
    url: str = ""
    ca: str = ""
    authorization: str = ""
    timeout: int = TIMEOUT_S_DEFAULT
    hosts: tuple[str, ...] = ()
    connection_url: str = ""
    admin: str = ""
    exclude_characters: str = ""

    def __repr__(self) -> str:
        return f"<Rotator {self.type}>"


_LIBRARIES = {"postgresql": [PSYCOPG], "mariadb": [PYMYSQL]}

INVENTORY = Inventory(
    StoredObjects(
        f"{FOLDER}/",
        Rotator,
        needs=lambda rotator: _LIBRARIES.get(rotator.type, []),
        rebuild=lambda _kind, data: Rotator(type=data["type"]),
    ),
    applies=lambda options: options.get("version") != "1",
)


async def write_rotator(ctx: HandlerContext, view: StorageView) -> Response:
    """Create or replace a rotator."""
    rotator = Rotator(**ctx.data)
    if not 0 < rotator.timeout <= TIMEOUT_S_MAX:
        raise InvalidArgument(f"timeout must be between 1 and {TIMEOUT_S_MAX} seconds", field="timeout")
    if rotator.type == HTTP:
        check_url(rotator.url, "url")
        trust_of(rotator.ca, "ca")
    if rotator.type in DATABASES and not rotator.hosts and "{{host}}" in (rotator.connection_url or "{{host}}"):
        raise InvalidArgument(
            "hosts is required: list the hosts that secrets may name, because nodes connect to them", field="hosts"
        )
    path = f"{FOLDER}/{ctx.fields['name']}"
    if _lacks_tls_mode(rotator) and _address(rotator) != _address(await find(view, path, Rotator)):
        raise InvalidArgument(
            "connection_url names no TLS mode, so the server would not be verified and passwords could be read: send"
            " a URL with sslmode=verify-full for PostgreSQL, or tls=true for MySQL. To connect without TLS, use"
            " sslmode=disable or tls=false",
            field="connection_url",
        )
    save(view, path, rotator)
    return Response()


def _lacks_tls_mode(rotator: Rotator) -> bool:
    """Return whether a rotator may connect to a database on another machine with the driver's default for TLS."""
    url = rotator.connection_url or "{{host}}"
    if rotator.type not in DATABASES or _TLS_MODE.search(url):
        return False
    return not (all(map(is_loopback, rotator.hosts)) if "{{host}}" in url else _LOOPBACK_URL.search(url))


def _address(rotator: Rotator | None) -> object:
    return rotator and (rotator.type, rotator.connection_url, set(rotator.hosts))


async def read_rotator(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a rotator's configuration, without its Authorization header."""
    rotator = await find(view, f"{FOLDER}/{ctx.fields['name']}", Rotator)
    if rotator is None:
        raise NotFound("no rotator with this name exists")
    config: dict[str, Any] = msgspec.to_builtins(rotator)
    return Response(data={name: config[name] for name in ROTATOR if name != "authorization"})


async def delete_rotator(ctx: HandlerContext, view: StorageView) -> Response:
    """Delete a rotator. The secrets that use it are not changed."""
    view.delete(f"{FOLDER}/{ctx.fields['name']}")
    return Response()


async def list_rotators(ctx: HandlerContext, view: StorageView) -> Response:
    """List the names of the rotators."""
    names, warnings = await names_in(ctx, view, FOLDER)
    return Response(data={"keys": names}, warnings=warnings)


async def find_rotator(view: StorageView, name: str) -> Rotator:
    """Look up a rotator by its name, by an ARN that ends with it, or by a function's ARN with a qualifier.

    A rotator with the qualifier's name is the fallback, because stored rotations may rely on it.
    """
    for candidate in (name.partition(":function:")[2].partition(":")[0], name.rpartition(":")[2]):
        if candidate and "/" not in candidate and (rotator := await find(view, f"{FOLDER}/{candidate}", Rotator)):
            return rotator
    raise InvalidArgument(
        "no rotator with this name exists: an operator can create it at rotators/<name>",
        field="rotator",
        details=NO_ROTATOR,
    )
