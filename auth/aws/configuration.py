"""What the method is configured with: where AWS is asked, whom documents are signed by, whose identity a login is,
and how other accounts are asked about."""

from __future__ import annotations

import base64
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from cryptography import x509

from holdfast.auth.aws.api import Access
from holdfast.auth.common.http_client import check_url
from holdfast.auth.common.records import Made, Records
from holdfast.auth.common.rejections import Refused
from holdfast.auth.common.settings import Settings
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
    "sts_endpoint": Text("Where signed requests go, such as https://sts.eu-west-1.amazonaws.com.", default=None),
    "sts_region": Text("Its region.", default=None),
    "iam_server_id_header_value": Text("What requests must be signed for (X-Vault-AWS-IAM-Server-ID).", default=None),
    "allowed_sts_header_values": Texts("Headers that may be signed beside the usual.", default=None),
    "access_key": Text("Whose key asks about instances and principals.", default=None),
    "secret_key": Text("The secret that goes with it.", default=None, secret=True),
    "endpoint": Text("Where instances are known: EC2 in their region.", default=None),
    "iam_endpoint": Text("Where users, roles and instance profiles are known: IAM.", default=None),
    "use_sts_region_from_client": Boolean("Must be false: nodes go where the configuration says.", default=False),
}
_KEPT = ("account_id", "auth_type")

_IDENTITY: Mapping[str, Field] = {
    "iam_alias": Text(
        "Whose identity a login of a principal is.", default="role_id",
        choices=("role_id", "unique_id", "canonical_arn", "full_arn"),
    ),
    "ec2_alias": Text(
        "Whose identity a login of an instance is.", default="role_id", choices=("role_id", "instance_id", "image_id")
    ),
    "iam_metadata": Texts(
        "What is kept with the identity of a principal, for policy templates.", default=_KEPT,
        choices=(
            "default", *_KEPT, "canonical_arn", "client_arn", "client_user_id", "inferred_aws_region",
            "inferred_entity_id", "inferred_entity_type",
        ),
    ),
    "ec2_metadata": Texts(
        "And with that of an instance.", default=_KEPT,
        choices=("default", *_KEPT, "ami_id", "instance_id", "region"),
    ),
}  # fmt: skip


class Client(Redacted, frozen=True, kw_only=True):
    """See _CLIENT."""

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
        """To EC2 or IAM. Raises Refused where the configuration does not say how."""
        name = "endpoint" if service == "ec2" else "iam_endpoint"
        where = getattr(self, name)
        if not (where and self.access_key and self.secret_key):
            raise Refused(
                f"{service.upper()} has to be asked: write {name}, access_key and secret_key to config/client"
            )
        return Access(service, where, self.access_key, self.secret_key, region or self.sts_region or "us-east-1")


class Identity(msgspec.Struct, frozen=True, kw_only=True):
    """See _IDENTITY."""

    format: int = 1
    iam_alias: str = "role_id"
    ec2_alias: str = "role_id"
    iam_metadata: tuple[str, ...] = _KEPT
    ec2_metadata: tuple[str, ...] = _KEPT


class Certificate(msgspec.Struct, frozen=True, kw_only=True):
    """What AWS signs the documents of some regions with, in PEM. type: which signatures it is for, as clients said;
    each certificate is tried with either."""

    format: int = 1
    pem: str
    type: str = "pkcs7"


class Account(msgspec.Struct, frozen=True, kw_only=True):
    """How another account is asked about."""

    format: int = 1
    sts_role: str
    external_id: str = ""


async def _client(ctx: HandlerContext, view: StorageView, before: Client | None) -> Client:  # noqa: ARG001
    if ctx.data["use_sts_region_from_client"]:
        raise InvalidArgument(
            "use_sts_region_from_client must be false: write the sts_endpoint of a region", field="sts_endpoint"
        )
    given = {name: ctx.data[name] for name in _CLIENT if ctx.data[name] is not None}
    del given["use_sts_region_from_client"]
    if "allowed_sts_header_values" in given:
        given["allowed_sts_header_values"] = tuple(name.lower() for name in given["allowed_sts_header_values"])
    made = msgspec.structs.replace(before or Client(), **given)
    for name in ("sts_endpoint", "endpoint", "iam_endpoint"):
        if getattr(made, name):
            check_url(getattr(made, name), name)
    return made


async def _identity(ctx: HandlerContext, view: StorageView, before: Identity | None) -> Identity:  # noqa: ARG001
    def kept(member: str) -> tuple[str, ...]:
        return tuple(
            dict.fromkeys(one for name in ctx.data[member] for one in (_KEPT if name == "default" else [name]))
        )

    return Identity(
        iam_alias=ctx.data["iam_alias"] or "role_id", ec2_alias=ctx.data["ec2_alias"] or "role_id",
        iam_metadata=kept("iam_metadata"), ec2_metadata=kept("ec2_metadata"),
    )  # fmt: skip


def _shown(config: Any) -> dict[str, Any]:
    return {
        name: list(value) if isinstance(value := getattr(config, name), tuple) else value
        for name in config.__struct_fields__
        if name not in ("format", "secret_key")
    }


CLIENT = Settings(
    Client, _CLIENT, _client, _shown, help="Where AWS is asked, and as whom.", path="config/client", deletes=True
)
IDENTITY = Settings(
    Identity,
    _IDENTITY,
    _identity,
    _shown,
    help="Whose identity logins are.",
    path="config/identity",
    default=Identity(),
    stays=_shown,
)


def paths() -> Sequence[PathSpec]:
    """See Engine."""
    return (
        CLIENT.spec(),
        IDENTITY.spec(),
        *_CERTIFICATES.paths(),
        *_ACCOUNTS.paths(),
    )


async def certificates(view: StorageView) -> Sequence[str]:
    """All of them, in PEM."""
    found = [await _CERTIFICATES.load(view, name) for name in await _CERTIFICATES.names(view)]
    return [one.pem for one in found if one is not None]


async def access(view: StorageView, service: str, account: str, region: str = "") -> Access:
    """To EC2 or IAM, in an account. Raises Refused where the configuration does not say how."""
    config = await CLIENT.find(view) or Client()
    own, other = config.access(service, region), await _ACCOUNTS.load(view, account)
    if other is None:
        return own
    if not config.sts_endpoint:
        raise Refused("the account has a role in config/sts: write sts_endpoint to config/client")
    return msgspec.structs.replace(own, assumed=(other.sts_role, other.external_id, config.sts_endpoint))


class _Certificates(Records[Certificate]):
    async def made(
        self,
        ctx: HandlerContext,
        view: StorageView,  # noqa: ARG002
        before: Certificate | None,  # noqa: ARG002
    ) -> Made[Certificate]:
        """See Records."""
        pem = ctx.data["aws_public_cert"]
        try:
            if "-----BEGIN" not in pem:
                pem = base64.b64decode("".join(pem.split()), validate=True).decode()
            x509.load_pem_x509_certificate(pem.encode())
        except ValueError:
            raise InvalidArgument("aws_public_cert holds no certificate in PEM", field="aws_public_cert") from None
        return Certificate(pem=pem, type=ctx.data["type"] or "pkcs7"), ()

    async def shown(self, ctx: HandlerContext, view: StorageView, record: Certificate) -> dict[str, Any]:  # noqa: ARG002
        """See Records."""
        return {"aws_public_cert": record.pem, "type": record.type}


class _Accounts(Records[Account]):
    async def made(self, ctx: HandlerContext, view: StorageView, before: Account | None) -> Made[Account]:  # noqa: ARG002
        """See Records."""
        if f"::{ctx.fields['name']}:role/" not in ctx.data["sts_role"]:
            raise InvalidArgument("sts_role must be the ARN of a role in this account", field="sts_role")
        return Account(**ctx.data), ()

    async def shown(self, ctx: HandlerContext, view: StorageView, record: Account) -> dict[str, Any]:  # noqa: ARG002
        """See Records."""
        return {"sts_role": record.sts_role, "external_id": record.external_id}


_CERTIFICATES = _Certificates(
    Certificate, "certificates",
    {
        "aws_public_cert": Text("The certificate, in PEM or that in base64.", required=True, bytes_max=16 * 1024),
        "type": Text("Which signatures it is for.", choices=("pkcs7", "identity"), default="pkcs7"),
    },
    at="config/certificate", lists=("config/certificates",), one="certificate", many="certificates", exact=True,
    count_max=RECORDS_MAX, about="What AWS signs the documents of some regions with.",
)  # fmt: skip
_ACCOUNTS = _Accounts(
    Account, "accounts",
    {
        "sts_role": Text("The ARN of a role there that the key in config/client may assume.", required=True),
        "external_id": Text("What that role wants to be told."),
    },
    at="config/sts", one="account", many="accounts", exact=True, count_max=RECORDS_MAX,
    about="Another account, in which instances and principals are asked about.",
)  # fmt: skip
