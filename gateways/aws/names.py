"""Secret names, ARNs, and the `aws` section of node.yaml. Pure.

A name is a path in the mount. AWS allows the segments "", "." and "..", which paths do not, so they are escaped with a
leading "%", which AWS names cannot contain.
"""

import re

import msgspec

from holdfast.engines.kv.versions import SUFFIX_CHARS, arn_suffix
from holdfast.gateways.aws.errors import INVALID_PARAMETER, NOT_FOUND, aws_error

_NAME = re.compile(r"[A-Za-z0-9/_+=.@-]{1,512}")
_REGION = re.compile(r"([a-z]+-)+[0-9]+")
_ACCOUNT = re.compile(r"[0-9]{12}")
_ODD = frozenset(("", ".", ".."))


class AwsConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The `aws` section of node.yaml.

    secrets: the KV mount. keys: the transit mount that `KmsKeyId` refers to. region, account: used in ARNs.
    replicas_only: a secondary cluster serves only the secrets that are replicated to its region, and every cluster
        rejects requests that are signed for another region.
    key_aliases: the name of the transit key for each KMS alias, such as `alias/prod/secrets`.
    """

    secrets: str = "secret"
    keys: str = "transit"
    region: str = "us-west-2"
    account: str = "000000000000"
    replicas_only: bool = False
    key_aliases: dict[str, str] = {}

    def __post_init__(self) -> None:
        if not _REGION.fullmatch(self.region):
            raise ValueError('region must look like an AWS region, such as "eu-central-1"')
        if not _ACCOUNT.fullmatch(self.account):
            raise ValueError("account must be 12 digits in quotes")
        for alias, name in self.key_aliases.items():
            if not alias.startswith("alias/") or alias.startswith("alias/aws/") or not name or "/" in name:
                raise ValueError('key_aliases must map your aliases to key names, as in "alias/prod/db: prod-db"')

    def arn(self, name: str, secret_id: str) -> str:
        """Return a secret's ARN. A secret that is recreated with the same name gets a different ARN."""
        return f"{self._arns}{name}-{arn_suffix(secret_id)}"

    def arn_of_path(self, path: str, secret_id: str) -> str:
        """Return the ARN of the secret at a path."""
        return self.arn(name_of(path), secret_id)

    def is_ambiguous(self, kms_key_id: str) -> bool:
        """Return whether an alias has no exact mapping, so that `key_of` would ignore some of its segments."""
        alias = _without_arn(kms_key_id)
        return alias.count("/") > 1 and alias not in self.key_aliases and bool(self.key_of(kms_key_id))

    def key_of(self, kms_key_id: str) -> str:
        """Return the transit key, with its mount, for a KMS key id, alias or ARN; "" for an AWS managed key."""
        name = self.key_aliases.get(_without_arn(kms_key_id)) or kms_key_id.rpartition("/")[2]
        return "" if not name or "alias/aws/" in kms_key_id else f"{self.keys}/{name}"

    def key_arn(self, key: str) -> str:
        """Return the KMS ARN of a transit key."""
        return f"arn:aws:kms:{self.region}:{self.account}:key/{key.rpartition('/')[2]}"

    def key_id(self, key: str, given: str) -> str:
        """Return a secret's `KmsKeyId`: as the client gave it, or else the ARN of its transit key, if it has one."""
        return given if self.key_of(given) == key else key and self.key_arn(key)

    def name_in(self, arn: str) -> str:
        """Return the last part of an ARN of this region and account: the name, usually with a suffix."""
        if not arn.startswith(self._arns):
            raise aws_error(
                NOT_FOUND,
                f"the ARN belongs to another service, region or account: this cluster's ARNs begin with {self._arns}",
            )
        return arn.removeprefix(self._arns)

    @property
    def _arns(self) -> str:
        return f"arn:aws:secretsmanager:{self.region}:{self.account}:secret:"


def _without_arn(kms_key_id: str) -> str:
    return kms_key_id.rpartition(":")[2]


def without_suffix(name: str) -> tuple[str, str]:
    """Split the last part of an ARN into the name and its possible suffix."""
    base, dash, suffix = name[: -SUFFIX_CHARS - 1], name[-SUFFIX_CHARS - 1 : -SUFFIX_CHARS], name[-SUFFIX_CHARS:]
    return (base, suffix) if base and dash == "-" and suffix.isalnum() else (name, "")


def check_name(name: str) -> str:
    """Validate the name of a new secret, and return it."""
    if not _NAME.fullmatch(name):
        raise aws_error(
            INVALID_PARAMETER, "Invalid name. Name must have 1 to 512 letters, digits and characters from /_+=.@-"
        )
    return name


def path_of(name: str) -> str:
    """Convert a secret name to a path."""
    return "/".join(f"%{part}" if part in _ODD else part for part in name.split("/"))


def path_prefixes_of(prefix: str) -> list[str]:
    """Return prefixes that cover the paths of all names that begin with `prefix`."""
    folder, separator, last = prefix.rpartition("/")
    base = f"{path_of(folder)}/" if separator else ""
    return [base + last, *(f"{base}%{part}" for part in sorted(_ODD) if part.startswith(last))]


def name_of(path: str) -> str:
    """Convert a path to a secret name."""
    parts = path.split("/")
    return "/".join(part[1:] if part.startswith("%") and part[1:] in _ODD else part for part in parts)
