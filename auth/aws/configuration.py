"""The configuration of the `aws` auth method: endpoints and credentials, AWS's public certificates, entity aliases and
cross-account roles.
"""

import re
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Annotated, Any

import msgspec

from holdfast.auth.aws import api
from holdfast.auth.aws.api import Access
from holdfast.auth.common.alias_fields import AliasFields
from holdfast.auth.common.http_client import check_http_url
from holdfast.auth.common.records import Records, RecordWithWarnings
from holdfast.auth.common.rejections import LoginRejected
from holdfast.auth.common.settings import Settings
from holdfast.common import insecure
from holdfast.common.aws_regions import iam_region, sts_host
from holdfast.common.certificates.x509_loading import load_pem_certificate
from holdfast.common.insecure import Risk, url_risks
from holdfast.common.padded_base64 import decode_padded
from holdfast.core.namespaces import cloud_identity
from holdfast.core.plugin import (
    Boolean,
    HandlerContext,
    IfEmpty,
    Integer,
    PathSpec,
    Redacted,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.declared import NULL_UNTIL_WRITTEN, Written, no_effect, parameters, response, updated
from holdfast.core.plugin.diagnostics import Finding, risk_findings, stored_records
from holdfast.core.plugin.forms import Defaulted, Password
from holdfast.core.plugin.helpers.credentials.key_rotation import KeyRotation
from holdfast.core.plugin.helpers.credentials.root_settings import (
    NO_SCHEDULED_ROTATION,
    NO_WORKLOAD_IDENTITY,
    DisableRotation,
    FederatedIdentity,
    IdentityTokenTtl,
)
from holdfast.core.plugin.presentation import Format
from holdfast.core.plugin.side_effects import Deadline
from holdfast.proto.errors import InvalidArgument

RECORDS_MAX = 100

_KEPT = ("account_id", "auth_type")
_INFERRED = ("inferred_aws_region", "inferred_entity_id", "inferred_entity_type")


@dataclass(frozen=True, kw_only=True)
class _HeaderNames(Texts):
    """HTTP header names. They apply in lower case, and a read has them capitalized, as in Vault."""

    def read(self, value: Any, name: str) -> Any:
        return tuple("-".join(map(str.capitalize, header.split("-"))) for header in super().read(value, name))

    def effective(self, value: Any) -> Any:
        return tuple(header.lower() for header in value)


class Client(Redacted, frozen=True, kw_only=True):
    """The record at config/client."""

    format: int = 1
    sts_endpoint: Annotated[
        str, Text("URL of the STS endpoint that verifies signed requests. Defaults to that of sts_region.")
    ] = ""
    sts_region: Annotated[str, Text("Region of STS. Without it and sts_endpoint, the global endpoint is used.")] = ""
    iam_server_id_header_value: Annotated[
        str, Text("Value that clients must sign in the X-Vault-AWS-IAM-Server-ID header.")
    ] = ""
    allowed_sts_header_values: Annotated[
        tuple[str, ...],
        _HeaderNames("Additional headers that are allowed in signed STS requests.", if_empty=IfEmpty.NOTHING),
        NULL_UNTIL_WRITTEN,
    ] = ()
    access_key: Annotated[
        str,
        Text(
            "AWS access key ID for looking up instances and principals. In Vault mode, it defaults to the node's AWS"
            " credential chain."
        ),
    ] = ""
    secret_key: Annotated[str, Password("AWS secret access key that belongs to access_key.")] = ""
    endpoint: Annotated[str, Text("URL of the EC2 endpoint. Defaults to that of the instance's region.")] = ""
    iam_endpoint: Annotated[str, Text("URL of the IAM endpoint. Defaults to AWS's.")] = ""
    use_sts_region_from_client: Annotated[
        bool,
        Boolean("Send each signed request to STS in the region that it is signed for, instead of to sts_endpoint."),
    ] = False
    max_retries: Annotated[int, Integer(no_effect("the client retries a failed login"), minimum=-1)] = -1
    disable_automated_rotation: DisableRotation = False
    identity_token_ttl: IdentityTokenTtl = 0
    role_arn: FederatedIdentity = ""
    written: Written = ()

    @property
    def sts_url(self) -> str:
        """The URL of STS."""
        return self.sts_endpoint or f"https://{sts_host(self.sts_region)}"

    def access(self, service: str, region: str = "") -> Access:
        """Return the endpoint and credentials for EC2 or IAM."""
        region = iam_region(self.signing_region()) if service == "iam" else region
        url = self.endpoint if service == "ec2" else self.iam_endpoint
        return Access(service, url, self.access_key, self.secret_key, region)

    def signing_region(self, default: str = "us-east-1") -> str:
        """Return the region of STS: sts_region, or else the region in the host name of sts_endpoint."""
        host = re.search(r"\bsts(?:-fips)?\.(?:([a-z0-9-]+)\.)?(?:vpce\.)?amazonaws\.com", self.sts_url)
        return self.sts_region or (default if host is None else host[1] or "us-east-1")


class Identity(msgspec.Struct, frozen=True, kw_only=True):
    """The record at config/identity."""

    format: int = 1
    iam_alias: Annotated[
        str,
        Defaulted(
            "Source of the entity alias for IAM logins.",
            choices=("role_id", "unique_id", "canonical_arn", "full_arn"),
            fallback="role_id",
        ),
    ] = "role_id"
    ec2_alias: Annotated[
        str,
        Defaulted(
            "Source of the entity alias for EC2 logins.",
            choices=("role_id", "instance_id", "image_id"),
            fallback="role_id",
        ),
    ] = "role_id"
    iam_metadata: Annotated[
        tuple[str, ...],
        AliasFields(
            "Fields to copy to the entity alias metadata in IAM logins, for use in policy templates.",
            choices=("default", *_KEPT, "canonical_arn", "client_arn", "client_user_id", *_INFERRED),
            usual=_KEPT,
            if_empty=IfEmpty.NOTHING,
        ),
    ] = _KEPT
    ec2_metadata: Annotated[
        tuple[str, ...],
        AliasFields(
            "Fields to copy to the entity alias metadata in EC2 logins, for use in policy templates.",
            choices=("default", *_KEPT, "ami_id", "instance_id", "region"),
            usual=_KEPT,
            if_empty=IfEmpty.NOTHING,
        ),
    ] = _KEPT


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
    sts_role: Annotated[
        str, Text("ARN of a role in the account that the credentials in config/client can assume.", required=True)
    ]
    external_id: Annotated[str, Text("External ID to send when assuming the role.")] = ""

    def risks(self, account: str) -> list[Risk]:
        """Return a risk if the role is not in the account."""
        if f"::{account}:role/" in self.sts_role:
            return []
        return [Risk("sts_role", "sts_role is not a role of this account, so lookups fail", "set it to such an ARN")]


_ENDPOINTS = ("sts_endpoint", "endpoint", "iam_endpoint")


def _client_risks(client: Client) -> list[Risk]:
    return [risk for name in _ENDPOINTS for risk in url_risks(name, getattr(client, name))]


async def _client(ctx: HandlerContext, view: StorageView, before: Client | None) -> Client:  # noqa: ARG001
    client = updated(before or Client, ctx.data)
    if not re.fullmatch(r"[\w-]*", client.sts_region):
        raise InvalidArgument("sts_region must be the name of a region", field="sts_region")
    for name in _ENDPOINTS:
        if getattr(client, name):
            check_http_url(getattr(client, name), name)
    return client


async def _identity(ctx: HandlerContext, view: StorageView, before: Identity | None) -> Identity:  # noqa: ARG001
    return updated(before or Identity, ctx.data)


def _create_key(config: Client, now: datetime, until: Deadline) -> Client:  # noqa: ARG001
    access_key, secret_key = api.create_access_key(config.access("iam"), until)
    return msgspec.structs.replace(config, access_key=access_key, secret_key=secret_key)


def _delete_key(config: Client, key_id: str, now: datetime, until: Deadline) -> None:  # noqa: ARG001
    api.delete_access_key(config.access("iam"), key_id, until)


ROTATION = KeyRotation(
    "config/client", Client, lambda config: config.access_key, _create_key, _delete_key, "access_key", method="aws"
)
CLIENT = Settings(
    Client,
    parameters(Client),
    _client,
    lambda client: {**NO_SCHEDULED_ROTATION, **NO_WORKLOAD_IDENTITY, **response(client)},
    help="Configure the AWS endpoints and credentials.",
    path="config/client",
    risks=_client_risks,
    deletes=True,
    merges=True,
)
IDENTITY = Settings(
    Identity,
    parameters(Identity),
    _identity,
    response,
    help="Configure the entity aliases and their metadata.",
    path="config/identity",
    default=Identity(),
    merges=True,
)


def paths() -> Sequence[PathSpec]:
    """Return the configuration paths."""
    return (
        CLIENT.spec(),
        IDENTITY.spec(),
        ROTATION.spec("config/rotate-root"),
        *_CERTIFICATES.paths(),
        *_ACCOUNTS.paths(),
    )


async def certificates(view: StorageView) -> Sequence[str]:
    """Return all configured AWS certificates, in PEM."""
    records = [await _CERTIFICATES.load(view, name) for name in await _CERTIFICATES.names(view)]
    return [record.pem for record in records if record is not None]


async def load_client(view: StorageView) -> Client:
    """Return config/client, or the defaults if it has not been written. Raises FailedPrecondition."""
    return Client() if await view.get("config/client") is None else await CLIENT.load(view)


async def diagnose(view: StorageView) -> AsyncIterator[Finding]:
    """Report unwise settings."""
    for finding in await CLIENT.diagnose(view):
        yield finding
    async for name, account in stored_records(view, _ACCOUNTS.folder, Account):
        for finding in risk_findings(f"config/sts/{name}", account.risks(name)):
            yield finding


async def access(ctx: HandlerContext, view: StorageView, service: str, account: str, region: str = "") -> Access:
    """Return the endpoint and credentials for EC2 or IAM in an account. Raises LoginRejected if not configured."""
    config = await CLIENT.find(view) or Client()
    if not (config.secret_key if config.access_key else ctx.vault_mode):
        raise LoginRejected(
            f"access to {service.upper()} is not configured: write access_key and secret_key to config/client"
        )
    if not config.access_key and not await cloud_identity.is_allowed(view):
        raise LoginRejected(cloud_identity.NOT_ALLOWED)
    own, other = config.access(service, region), await _ACCOUNTS.load(view, account)
    if other is None:
        return own
    if risks := other.risks(account):  # a name would be looked up in the wrong account
        raise LoginRejected(str(risks[0]))
    return msgspec.structs.replace(
        own, assumed=(other.sts_role, other.external_id, config.sts_url, config.signing_region(own.region))
    )


class _Certificates(Records[Certificate]):
    async def build_record(
        self,
        ctx: HandlerContext,
        view: StorageView,  # noqa: ARG002
        before: Certificate | None,
    ) -> RecordWithWarnings[Certificate]:
        pem = ctx.data["aws_public_cert"]
        try:
            if "-----BEGIN" not in pem:
                pem = decode_padded("".join(pem.split())).decode()
            load_pem_certificate(pem)
        except ValueError:
            raise InvalidArgument(
                "aws_public_cert contains no PEM-encoded certificate", field="aws_public_cert"
            ) from None
        return Certificate(pem=pem, type=ctx.data["type"] or (before.type if before else "pkcs7")), ()

    async def to_response(self, ctx: HandlerContext, view: StorageView, record: Certificate) -> dict[str, Any]:  # noqa: ARG002
        return {"aws_public_cert": record.pem, "type": record.type}


class _Accounts(Records[Account]):
    async def build_record(
        self,
        ctx: HandlerContext,
        view: StorageView,  # noqa: ARG002
        before: Account | None,
    ) -> RecordWithWarnings[Account]:
        account = updated(before or Account, ctx.data)
        return account, insecure.accept(account.risks(self.named(ctx)))

    async def to_response(self, ctx: HandlerContext, view: StorageView, record: Account) -> dict[str, Any]:  # noqa: ARG002
        return response(record)


_CERTIFICATES = _Certificates(
    Certificate,
    "certificates",
    {
        "aws_public_cert": Text(
            "AWS public certificate, in PEM or base64-encoded PEM.",
            required=True,
            bytes_max=16 * 1024,
            value_format=Format.MULTILINE,
        ),
        "type": Text(
            "Type of signature that the certificate verifies. Defaults to pkcs7.", choices=("pkcs7", "identity")
        ),
    },
    path="config/certificate",
    lists=("config/certificates",),
    singular="certificate",
    plural="certificates",
    exact=True,
    count_max=RECORDS_MAX,
    about="Manage an AWS public certificate that verifies instance identity documents.",
)
_ACCOUNTS = _Accounts(
    Account,
    "accounts",
    parameters(Account),
    path="config/sts",
    singular="account",
    plural="accounts",
    exact=True,
    count_max=RECORDS_MAX,
    about="Manage the role that is assumed to look up instances and principals in another AWS account.",
)
