"""The configuration of the `aws` auth method: endpoints and credentials, AWS's public certificates, entity aliases and
cross-account roles.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from cryptography import x509

from holdfast.auth.aws.api import Access
from holdfast.auth.common.http_client import check_http_url
from holdfast.auth.common.records import Records, RecordWithWarnings
from holdfast.auth.common.rejections import LoginRejected
from holdfast.auth.common.settings import Settings
from holdfast.common.aws_regions import iam_region
from holdfast.common.insecure import Risk, url_risks
from holdfast.core.plugin import (
    Boolean,
    Field,
    HandlerContext,
    PathSpec,
    Redacted,
    StorageView,
    Text,
    Texts,
)
from holdfast.proto.errors import InvalidArgument

RECORDS_MAX = 100

_CLIENT: Mapping[str, Field] = {
    "sts_endpoint": Text(
        "URL of the STS endpoint that verifies signed requests, such as https://sts.eu-west-1.amazonaws.com.",
        default=None,
    ),
    "sts_region": Text("Region of sts_endpoint.", default=None),
    "iam_server_id_header_value": Text(
        "Value that clients must sign in the X-Vault-AWS-IAM-Server-ID header.", default=None
    ),
    "allowed_sts_header_values": Texts("Additional headers that are allowed in signed STS requests.", default=None),
    "access_key": Text("AWS access key ID for looking up instances and principals.", default=None),
    "secret_key": Text("AWS secret access key that belongs to access_key.", default=None, secret=True),
    "endpoint": Text("URL of the EC2 endpoint in the instances' region.", default=None),
    "iam_endpoint": Text("URL of the IAM endpoint, for looking up users, roles and instance profiles.", default=None),
    "use_sts_region_from_client": Boolean(
        "Must be false: nodes contact only the configured sts_endpoint.", default=False
    ),
}
_KEPT = ("account_id", "auth_type")

_IDENTITY: Mapping[str, Field] = {
    "iam_alias": Text(
        "Source of the entity alias for IAM logins.",
        default="role_id",
        choices=("role_id", "unique_id", "canonical_arn", "full_arn"),
    ),
    "ec2_alias": Text(
        "Source of the entity alias for EC2 logins.", default="role_id", choices=("role_id", "instance_id", "image_id")
    ),
    "iam_metadata": Texts(
        "Fields to copy to the entity alias metadata in IAM logins, for use in policy templates.",
        default=_KEPT,
        choices=(
            "default",
            *_KEPT,
            "canonical_arn",
            "client_arn",
            "client_user_id",
            "inferred_aws_region",
            "inferred_entity_id",
            "inferred_entity_type",
        ),
    ),
    "ec2_metadata": Texts(
        "Fields to copy to the entity alias metadata in EC2 logins, for use in policy templates.",
        default=_KEPT,
        choices=("default", *_KEPT, "ami_id", "instance_id", "region"),
    ),
}


class Client(Redacted, frozen=True, kw_only=True):
    """The record at config/client. `_CLIENT` describes the fields."""

    format: int = 1
    sts_endpoint: str = ""
    sts_region: str = ""
    iam_server_id_header_value: str = ""
    allowed_sts_header_values: tuple[str, ...] = ()
    access_key: str = ""
    secret_key: str = ""
    endpoint: str = ""
    iam_endpoint: str = ""

    def access(self, service: str, region: str = "") -> Access:
        """Return the endpoint and credentials for EC2 or IAM. Raises LoginRejected if they are not configured."""
        name = "endpoint" if service == "ec2" else "iam_endpoint"
        where = getattr(self, name)
        if not (where and self.access_key and self.secret_key):
            raise LoginRejected(
                f"access to {service.upper()} is not configured: write {name}, access_key and secret_key to"
                " config/client"
            )
        region = iam_region(self.signing_region()) if service == "iam" else region
        return Access(service, where, self.access_key, self.secret_key, region)

    def signing_region(self, default: str = "us-east-1") -> str:
        """Return the region of STS: sts_region, or else the region in the host name of sts_endpoint."""
        host = re.search(r"\bsts(?:-fips)?\.(?:([a-z0-9-]+)\.)?(?:vpce\.)?amazonaws\.com", self.sts_endpoint)
        return self.sts_region or (default if host is None else host[1] or "us-east-1")


class Identity(msgspec.Struct, frozen=True, kw_only=True):
    """The record at config/identity. `_IDENTITY` describes the fields."""

    format: int = 1
    iam_alias: str = "role_id"
    ec2_alias: str = "role_id"
    iam_metadata: tuple[str, ...] = _KEPT
    ec2_metadata: tuple[str, ...] = _KEPT


class Certificate(msgspec.Struct, frozen=True, kw_only=True):
    """An AWS certificate that verifies instance identity documents. type: informational; every certificate is tried for
    both signature types.
    """

    format: int = 1
    pem: str
    type: str = "pkcs7"


class Account(msgspec.Struct, frozen=True, kw_only=True):
    """The role to assume for lookups in another account."""

    format: int = 1
    sts_role: str
    external_id: str = ""


_ENDPOINTS = ("sts_endpoint", "endpoint", "iam_endpoint")


def _client_risks(client: Client) -> list[Risk]:
    return [risk for name in _ENDPOINTS for risk in url_risks(name, getattr(client, name))]


async def _client(ctx: HandlerContext, view: StorageView, before: Client | None) -> Client:  # noqa: ARG001
    if ctx.data["use_sts_region_from_client"]:
        raise InvalidArgument(
            "use_sts_region_from_client must be false: set sts_endpoint to a regional endpoint instead",
            field="sts_endpoint",
        )
    updates = {name: ctx.data[name] for name in _CLIENT if ctx.data[name] is not None}
    del updates["use_sts_region_from_client"]
    if "allowed_sts_header_values" in updates:
        updates["allowed_sts_header_values"] = tuple(name.lower() for name in updates["allowed_sts_header_values"])
    client = msgspec.structs.replace(before or Client(), **updates)
    for name in _ENDPOINTS:
        if getattr(client, name):
            check_http_url(getattr(client, name), name)
    return client


async def _identity(ctx: HandlerContext, view: StorageView, before: Identity | None) -> Identity:  # noqa: ARG001
    def kept(member: str) -> tuple[str, ...]:
        return tuple(
            dict.fromkeys(field for name in ctx.data[member] for field in (_KEPT if name == "default" else [name]))
        )

    return Identity(
        iam_alias=ctx.data["iam_alias"] or "role_id",
        ec2_alias=ctx.data["ec2_alias"] or "role_id",
        iam_metadata=kept("iam_metadata"),
        ec2_metadata=kept("ec2_metadata"),
    )


def _config_response(config: Any) -> dict[str, Any]:
    return {
        name: list(value) if isinstance(value := getattr(config, name), tuple) else value
        for name in config.__struct_fields__
        if name not in ("format", "secret_key")
    }


CLIENT = Settings(
    Client,
    _CLIENT,
    _client,
    _config_response,
    help="Configure the AWS endpoints and credentials.",
    path="config/client",
    risks=_client_risks,
    deletes=True,
)
IDENTITY = Settings(
    Identity,
    _IDENTITY,
    _identity,
    _config_response,
    help="Configure the entity aliases and their metadata.",
    path="config/identity",
    default=Identity(),
    stays=_config_response,
)


def paths() -> Sequence[PathSpec]:
    """Return the configuration paths."""
    return (
        CLIENT.spec(),
        IDENTITY.spec(),
        *_CERTIFICATES.paths(),
        *_ACCOUNTS.paths(),
    )


async def certificates(view: StorageView) -> Sequence[str]:
    """Return all configured AWS certificates, in PEM."""
    records = [await _CERTIFICATES.load(view, name) for name in await _CERTIFICATES.names(view)]
    return [record.pem for record in records if record is not None]


async def access(view: StorageView, service: str, account: str, region: str = "") -> Access:
    """Return the endpoint and credentials for EC2 or IAM in an account. Raises LoginRejected if not configured."""
    config = await CLIENT.find(view) or Client()
    own, other = config.access(service, region), await _ACCOUNTS.load(view, account)
    if other is None:
        return own
    if not config.sts_endpoint:
        raise LoginRejected("the account's role in config/sts cannot be assumed: write sts_endpoint to config/client")
    return msgspec.structs.replace(
        own, assumed=(other.sts_role, other.external_id, config.sts_endpoint, config.signing_region(own.region))
    )


class _Certificates(Records[Certificate]):
    async def build_record(
        self,
        ctx: HandlerContext,
        view: StorageView,  # noqa: ARG002
        before: Certificate | None,  # noqa: ARG002
    ) -> RecordWithWarnings[Certificate]:
        pem = ctx.data["aws_public_cert"]
        try:
            if "-----BEGIN" not in pem:
                pem = base64.b64decode("".join(pem.split()), validate=True).decode()
            x509.load_pem_x509_certificate(pem.encode())
        except ValueError:
            raise InvalidArgument(
                "aws_public_cert contains no PEM-encoded certificate", field="aws_public_cert"
            ) from None
        return Certificate(pem=pem, type=ctx.data["type"] or "pkcs7"), ()

    async def to_response(self, ctx: HandlerContext, view: StorageView, record: Certificate) -> dict[str, Any]:  # noqa: ARG002
        return {"aws_public_cert": record.pem, "type": record.type}


class _Accounts(Records[Account]):
    async def build_record(
        self,
        ctx: HandlerContext,
        view: StorageView,  # noqa: ARG002
        before: Account | None,  # noqa: ARG002
    ) -> RecordWithWarnings[Account]:
        if f"::{ctx.fields['name']}:role/" not in ctx.data["sts_role"]:
            raise InvalidArgument("sts_role must be the ARN of a role in this account", field="sts_role")
        return Account(**ctx.data), ()

    async def to_response(self, ctx: HandlerContext, view: StorageView, record: Account) -> dict[str, Any]:  # noqa: ARG002
        return {"sts_role": record.sts_role, "external_id": record.external_id}


_CERTIFICATES = _Certificates(
    Certificate,
    "certificates",
    {
        "aws_public_cert": Text(
            "AWS public certificate, in PEM or base64-encoded PEM.", required=True, bytes_max=16 * 1024
        ),
        "type": Text(
            "Type of signature that the certificate verifies.", choices=("pkcs7", "identity"), default="pkcs7"
        ),
    },
    at="config/certificate",
    lists=("config/certificates",),
    one="certificate",
    many="certificates",
    exact=True,
    count_max=RECORDS_MAX,
    about="Manage an AWS public certificate that verifies instance identity documents.",
)
_ACCOUNTS = _Accounts(
    Account,
    "accounts",
    {
        "sts_role": Text(
            "ARN of a role in the account that the credentials in config/client can assume.", required=True
        ),
        "external_id": Text("External ID to send when assuming the role."),
    },
    at="config/sts",
    one="account",
    many="accounts",
    exact=True,
    count_max=RECORDS_MAX,
    about="Manage the role that is assumed to look up instances and principals in another AWS account.",
)
