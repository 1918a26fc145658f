"""Looks up instances, service accounts and projects in Google's APIs. These functions block."""

import re
from collections.abc import Sequence
from datetime import datetime
from http import HTTPStatus
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

import jwt
import msgspec

from holdfast.auth.common.http_client import UnexpectedStatus, check_url, fetch_json
from holdfast.auth.common.rejections import LoginRejected
from holdfast.core.plugin import Redacted
from holdfast.proto.errors import InvalidArgument, Rejected

_WHO = "Google Cloud"
_GRANT = "urn:ietf:params:oauth:grant-type:jwt-bearer"
COMPUTE_SCOPE = "https://www.googleapis.com/auth/compute.readonly"
CLOUD_SCOPE = "https://www.googleapis.com/auth/cloud-platform"
_TOKEN_S = 3600
_HALTED = ("STOPPED", "SUSPENDED", "TERMINATED")
"""An instance with such a status cannot be the caller. One that is still stopping can, in a shutdown script."""
_DOMAIN = ".iam.gserviceaccount.com"


class Forbidden(Exception):
    """Google denies a lookup to the mount's credentials."""


class Credentials(Redacted, frozen=True, kw_only=True):
    """The fields of a service account key file."""

    client_email: str
    private_key: str
    token_uri: str = "https://oauth2.googleapis.com/token"  # noqa: S105
    private_key_id: str = ""
    client_id: str = ""
    project_id: str = ""


def read_credentials(text: str) -> Credentials:
    """Parse a service account key file. Raises InvalidArgument."""
    try:
        credentials = msgspec.json.decode(text, type=Credentials)
        assertion(credentials, datetime.fromtimestamp(0))  # noqa: DTZ006  (any will do)
    except msgspec.DecodeError, ValueError, TypeError, jwt.PyJWTError:
        # Not chained: the cause may quote the key.
        raise InvalidArgument(
            "credentials must be the JSON of a service account's key, with client_email and private_key",
            field="credentials",
        ) from None
    check_url(credentials.token_uri, "credentials")
    return credentials


def assertion(credentials: Credentials, now: datetime, scope: str = COMPUTE_SCOPE) -> str:
    """Sign the JWT assertion that is exchanged for an access token (RFC 7523)."""
    at = int(now.timestamp())
    claims = {
        "iss": credentials.client_email,
        "scope": scope,
        "aud": credentials.token_uri,
        "iat": at,
        "exp": at + _TOKEN_S,
    }
    return jwt.encode(
        claims, jwt.Key.load(credentials.private_key, "RS256"), headers={"kid": credentials.private_key_id}
    )


def access_token(credentials: Credentials, now: datetime, scope: str = COMPUTE_SCOPE) -> str:
    """Obtain an access token. Raises Unavailable."""
    body = urlencode({"grant_type": _GRANT, "assertion": assertion(credentials, now, scope)})
    form = (("Content-Type", "application/x-www-form-urlencoded"),)
    token = fetch_json(_WHO, credentials.token_uri, "", body, form).get("access_token")
    if not isinstance(token, str):
        raise Rejected("Google Cloud returned no access token for the credentials in config")
    return token


class InstanceRef(NamedTuple):
    """Identifies an instance, as its JWT does."""

    project: str
    zone: str
    name: str
    id: str


def check(compute: str, token: str, presented: InstanceRef, labels: Sequence[str], groups: Sequence[str]) -> None:
    """Raise LoginRejected unless the instance runs, has all `labels` and, if `groups` is not empty, is in one of them.

    compute: the base URL of the API. Raises Forbidden and Unavailable.
    """
    project = f"{compute}/compute/v1/projects/{quote(presented.project, safe=':')}"
    zone, name = quote(presented.zone, safe=""), quote(presented.name, safe="")
    headers = (("Authorization", f"Bearer {token}"),)
    description = _read(f"{project}/zones/{zone}/instances/{name}", token, "compute.instances.get")
    if str(description.get("id", "")) != presented.id:  # the name may have been reused
        raise LoginRejected("the instance does not exist in Google Cloud")
    if description.get("status") in _HALTED:
        raise LoginRejected("the instance is stopped or suspended")
    has = {f"{key}:{value}" for key, value in (description.get("labels") or {}).items()}
    if missing := [label for label in labels if label not in has]:
        raise LoginRejected(f"the instance lacks the label {missing[0]} of bound_labels")
    own = str(description.get("selfLink", ""))
    places = (f"zones/{zone}", f"regions/{zone.rpartition('-')[0]}")
    if groups and not any(
        own in _members(f"{project}/{url}", group, own, headers) for group in filter(None, groups) for url in places
    ):
        raise LoginRejected("the instance is in none of bound_instance_groups")


def _members(place: str, group: str, instance: str, headers: Sequence[tuple[str, str]]) -> Sequence[Any]:
    """List the members of an instance group, filtered to the given instance."""
    only = urlencode({"filter": f"instance eq {instance}"})
    url = f"{place}/instanceGroups/{quote(group, safe='')}/listInstances?{only}"
    items = fetch_json(_WHO, url, "", "{}", headers, (404,)).get("items")
    return [item.get("instance") for item in items or () if isinstance(item, dict)]


def project_of(address: str) -> str:
    """Return the project in a service account's email address, or "" if it contains none."""
    domain = address.partition("@")[2]
    return domain.removesuffix(_DOMAIN) if domain.endswith(_DOMAIN) else ""


def owner_of(address: str) -> str:
    """Return the ID of the project that owns a service account, or its number, or "" if the address has neither."""
    if number := re.fullmatch(r"(\d+)-compute@developer\.gserviceaccount\.com", address):
        return number[1]
    local_part, _, host = address.partition("@")
    spelled = local_part if host == "appspot.gserviceaccount.com" else project_of(address)
    project, _, domain = spelled.partition(".")
    return f"{domain}:{project}" if domain else project


class ServiceAccount(NamedTuple):
    """A service account, as IAM describes it."""

    unique_id: str
    email: str
    project: str


def read_account(iam: str, token: str, account: str, project: str) -> ServiceAccount:
    """Look up a service account. Raises LoginRejected if it is missing or disabled, Forbidden and Unavailable.

    iam: the API's URL. project: from `owner_of`. Without an ID, Google reports a deleted account as forbidden.
    """
    parent = quote(project, safe=":") if project and not project.isdecimal() else "-"
    url = f"{iam}/v1/projects/{parent}/serviceAccounts/{quote(account, safe='@')}"
    description = _read(url, token, "iam.serviceAccounts.get")
    if not description:
        raise LoginRejected("the service account does not exist in Google Cloud")
    if description.get("disabled"):
        raise LoginRejected("the service account is disabled in Google Cloud")
    return ServiceAccount(*(str(description.get(name, "")) for name in ("uniqueId", "email", "projectId")))


def _read(url: str, token: str, permission: str) -> dict[str, Any]:
    """Return a resource, or nothing if it does not exist. Raises Forbidden and Unavailable."""
    try:
        return fetch_json(_WHO, url, "", "", (("Authorization", f"Bearer {token}"),), (404,))
    except Rejected as error:
        if isinstance(error.__cause__, UnexpectedStatus) and error.__cause__.status == HTTPStatus.FORBIDDEN:
            raise Forbidden(f"{error.message}: enable the API, and grant {permission} to the mount's account") from None
        raise


def ancestry(crm: str, token: str, project: str) -> tuple[str, ...]:
    """Return the group aliases of a project, its folders and its organization. Raises Unavailable."""
    url = f"{crm}/v1/projects/{quote(project, safe=':')}:getAncestry"
    document = fetch_json(_WHO, url, "", "{}", (("Authorization", f"Bearer {token}"),))
    try:
        names = [f"{item['resourceId']['type']}-{item['resourceId']['id']}" for item in document["ancestor"]]
    except KeyError, TypeError:
        raise Rejected("Google Cloud returned an unexpected ancestry: check custom_endpoint") from None
    return tuple(dict.fromkeys((f"project-{project}", *names)))
