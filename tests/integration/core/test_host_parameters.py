"""Every declared parameter that could name a file, a socket or a program has been reviewed.

A new parameter whose name or help suggests one fails here until it is added to the group that describes it. A parameter
that does name something on the host needs a check like those in `audit_devices/common/destinations.py`.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from psycopg import pq
from reference.http_paths import openapi_paths

from holdfast.audit_devices.common.destinations import UNRESTRICTED
from holdfast.cluster.seal.providers.catalogue import TYPES
from holdfast.common import http
from holdfast.engines.database import mysql_connections, postgresql_connections
from holdfast.engines.database.driver import Target
from holdfast.proto.errors import InvalidArgument
from holdfast.server.audit.settings import DEVICE_TYPES

SUSPECT_NAME = re.compile(
    r"(^|_)(files?|dir|folder|sock(et)?|command|program|module|lib(rary)?|exec|keytab|script|plugin"
    r"|urls?|uri|address|hosts?|endpoints?|dsn|credentials|path_prefix)(_|$)"
)
SUSPECT_HELP = re.compile(
    r"\b(files?|sockets?|programs?|executables?|commands?|on disk|absolute path)\b", re.IGNORECASE
)

REVIEWED = {
    "the content itself, or text that is only stored, compared or returned": """
        auth/aws:iam_request_url auth/cert:allowed_uri_sans auth/gcp:credentials auth/jwt:redirect_uri
        auth/oidc:redirect_uri auth/kerberos:keytab gcp:credentials identity:redirect_uri pki:allowed_uri_sans
        pki:excluded_uri_domains pki:permitted_uri_domains pki:street_address pki:uri_sans secret:hosts
        ssh:critical_options ssh:public_key sys/audit-search:remote_address sys/join-token:hosts
        sys/why-denied:remote_address totp:url seal/age:recipient audit/syslog:tag auth/gcp:google_certs_endpoint
        sys/notifications:allowed_hosts sys/managed-keys:library
    """,
    "an identifier that is looked up in a table": """
        database:plugin_name sys/audit-search:device sys/plugins:plugin sys/storage:holder sys/storage:sha256
        sys/auth:plugin_version sys/mounts:plugin_version database:plugin_version
    """,
    "checked against the node's plugin settings (core/plugin_host/process.py)": """
        sys/plugins:args sys/plugins:command sys/plugins:sha256 sys/import:command sys/import:sha256
    """,
    "an HTTP URL": """
        auth/aws:endpoint auth/aws:iam_endpoint auth/aws:sts_endpoint auth/azure:jwks_url
        auth/azure:resource_manager_url auth/azure:token_url auth/cert:url auth/gcp:custom_endpoint auth/github:base_url
        auth/jwt:jwks_url auth/jwt:oidc_discovery_url auth/oidc:jwks_url auth/oidc:oidc_discovery_url
        auth/kubernetes:kubernetes_host aws:iam_endpoint aws:sts_endpoint aws:sts_fallback_endpoints gcp:endpoint
        kubernetes:kubernetes_host rabbitmq:connection_uri secret:url seal/transit:address seal/awskms:endpoint
        seal/gcpckms:endpoint auth/azure:graph_url sys/notifications:url
    """,
    "a host and a port on the network": """
        auth/kerberos:url auth/ldap:url ldap:url auth/radius:host sys/join:api_address sys/join:cluster_address
        sys/storage:api_address sys/storage:cluster_address auth/ldap:rotation_url database:host
        sys/notifications:proxied_hosts
    """,
    "a database URL": "database:connection_url secret:connection_url",
    "checked against the node's destinations": """
        audit/file:file_path audit/socket:address audit/syslog:address audit/http:uri audit/http:authorization_file
    """,
    "a regular file that is only parsed as CA certificates": "audit/http:ca_file audit/syslog:ca_file",
    "a setting of the audit file": "audit/file:mode audit/file:rotate_bytes audit/file:rotate_duration",
    "the audit devices' options above, as the OpenAPI document publishes them": """
        sys/audit:address sys/audit:authorization_file sys/audit:ca_file sys/audit:file_path sys/audit:mode
        sys/audit:rotate_bytes sys/audit:rotate_duration sys/audit:tag sys/audit:uri
    """,
}


def schemas(node: Any) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the name and schema of each body and query parameter in a part of an OpenAPI document, nested ones too."""
    if isinstance(node, dict):
        yield from node.get("properties", {}).items()
        if node.get("in") == "query":
            yield node["name"], node["schema"] | {"description": node.get("description", "")}
    for child in node.values() if isinstance(node, dict) else node if isinstance(node, list) else ():
        yield from schemas(child)


def declared_parameters() -> Iterator[tuple[str, str, dict[str, Any]]]:
    for path, item in openapi_paths().items():
        mount = "/".join(path.strip("/").split("/")[: 2 if path.startswith(("/auth/", "/sys/")) else 1])
        yield from ((mount, name, schema) for name, schema in schemas(item))
    for kind in (make(UNRESTRICTED) for make in DEVICE_TYPES):
        yield from (
            (f"audit/{kind.type}", name, field.schema() | {"description": field.help})
            for name, field in kind.options.items()
        )
    for provider in TYPES.values():
        yield from ((f"seal/{provider.name}", one.name, {"description": one.help}) for one in provider.parameters)


@pytest.mark.slow
def test_every_parameter_that_may_name_something_on_the_host_is_reviewed() -> None:
    suspects = {
        f"{mount}:{name}"
        for mount, name, schema in declared_parameters()
        if schema.get("type") not in ("boolean", "integer") and "enum" not in schema
        if SUSPECT_NAME.search(name) or SUSPECT_HELP.search(schema.get("description", ""))
    }
    assert suspects == {name for names in REVIEWED.values() for name in names.split()}


@pytest.mark.parametrize("url", ["file://{}", "file://localhost{}", "unix://{}", "http+unix://{}", "{}"])
def test_http_url_cannot_name_a_file_or_a_socket(tmp_path: Path, url: str) -> None:
    (tmp_path / "file").write_text("{}")
    with pytest.raises(http.HttpError, match="must begin with http"):
        http.request("GET", url.format(tmp_path / "file"), limits=http.Limits(5, 1024))


def parse_postgresql(option: str, username: str = "admin") -> dict[str, Any]:
    return postgresql_connections.parse_url(Target(f"host=127.0.0.1 {option}", username, ("pw",)), "pw")


def test_postgresql_url_accepts_only_reviewed_options_of_the_installed_library() -> None:
    accepted = {*postgresql_connections.PLAIN_OPTIONS, *postgresql_connections.FILE_OPTIONS}
    for name in {option.keyword.decode() for option in pq.Conninfo.get_defaults()} | {"sslkeylogfile"}:
        if name in accepted and not name.endswith("file"):
            assert name in parse_postgresql(f"{name}=1")
        else:
            with pytest.raises(InvalidArgument):
                parse_postgresql(f"{name}=1")


@pytest.mark.parametrize("option", postgresql_connections.FILE_OPTIONS)
def test_postgresql_url_names_only_ordinary_files(tmp_path: Path, option: str) -> None:
    (tmp_path / "file").touch()
    os.mkfifo(tmp_path / "pipe")
    assert parse_postgresql(f"{option}={tmp_path}/file")[option] == f"{tmp_path}/file"
    with (tmp_path / "file").open() as file:
        for path in (f"{tmp_path}/pipe", f"/proc/self/fd/{file.fileno()}", f"/dev/fd/{file.fileno()}"):
            with pytest.raises(InvalidArgument, match="regular file"):
                parse_postgresql(f"{option}={{{{username}}}}", username=path)


def test_postgresql_url_cannot_load_an_openssl_engine(tmp_path: Path) -> None:
    with pytest.raises(InvalidArgument, match="engine"):
        parse_postgresql(f"sslkey={tmp_path}/library.so:key")


@pytest.mark.parametrize(
    "address", ["unix({})/", "tcp(127.0.0.1:1)/?allowAllFiles=true", "tcp(127.0.0.1:1)/?ssl_ca={}"]
)
def test_mysql_url_cannot_name_a_file_or_a_socket(tmp_path: Path, address: str) -> None:
    with pytest.raises(InvalidArgument):
        mysql_connections.parse_dsn(Target(f"admin:pw@{address.format(tmp_path)}", "admin", ("pw",)))
