"""What AWS knows of instances and principals, by boto3. Blocks. Goes to the endpoints of the configuration only, with
its keys: neither is looked for elsewhere."""

from __future__ import annotations

import functools
import re
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

import msgspec

from holdfast.auth.aws import principals
from holdfast.auth.common.rejections import Refused
from holdfast.common.tls import describe_failure
from holdfast.proto.errors import Unavailable

T = TypeVar("T")

TIMEOUT_S = 5


class Access(msgspec.Struct, frozen=True):
    """To one service. region: what requests are signed for. assumed: another account's role, what it wants to be told,
    and where it is assumed."""

    service: str
    endpoint: str
    access_key: str
    secret_key: str
    region: str
    assumed: tuple[str, str, str] | None = None

    def __repr__(self) -> str:
        return f"<Access to {self.service}>"


class Instance(msgspec.Struct, frozen=True):
    """One that runs. account: whose it is. profile: the ARN of its IAM instance profile; empty without one. tags: what
    others have noted at it."""

    id: str
    account: str
    image: str
    vpc: str
    subnet: str
    profile: str
    tags: Mapping[str, str] = {}


def instance(access: Access, instance_id: str) -> Instance:
    """Raises Refused when there is none that runs, and Unavailable."""

    def find(client: Any) -> Instance:
        found = [(group["OwnerId"], one)
                 for group in client.describe_instances(InstanceIds=[instance_id])["Reservations"]
                 for one in group["Instances"]]  # fmt: skip
        if len(found) != 1 or found[0][1]["State"]["Name"] != "running":
            raise Refused("the instance does not run")
        account, one = found[0]
        profile = one.get("IamInstanceProfile") or {}
        vpc, subnet = one.get("VpcId", ""), one.get("SubnetId", "")
        tags = {tag["Key"]: tag["Value"] for tag in one.get("Tags") or ()}
        return Instance(one["InstanceId"], account, one.get("ImageId", ""), vpc, subnet, profile.get("Arn", ""), tags)

    return _asked(access, find, "EC2 does not know the instance")


def role_of(access: Access, profile_arn: str) -> str:
    """The ARN of the role in an instance profile. Raises Refused and Unavailable."""
    name = profile_arn.rpartition("/")[2]

    def find(client: Any) -> str:
        roles = client.get_instance_profile(InstanceProfileName=name)["InstanceProfile"]["Roles"]
        return str(roles[0]["Arn"]) if roles else ""

    return _asked(access, find, "IAM does not know the instance profile")


def principal(access: Access, who: principals.Name) -> tuple[str, str]:
    """The ARN, with its path, and the unique id of a user or a role. Raises Refused and Unavailable."""

    def find(client: Any) -> tuple[str, str]:
        if who.kind == "user":
            found = client.get_user(UserName=who.name)["User"]
            return found["Arn"], found["UserId"]
        found = client.get_role(RoleName=who.name)["Role"]
        return found["Arn"], found["RoleId"]

    arn, unique_id = _asked(access, find, f"IAM does not know the {who.kind}")
    if principals.parse(arn).canonical != who.canonical:  # IAM looks for names in the account of the key
        raise Refused(f"it is of account {who.account}, and access_key of another: see config/sts")
    return arn, unique_id


def _asked(access: Access, find: Callable[[Any], T], unknown: str) -> T:
    client, errors = _client(access)
    try:
        return find(client)
    except errors.ClientError as error:
        if error.response.get("ResponseMetadata", {}).get("HTTPStatusCode") in (400, 404):
            raise Refused(unknown) from None
        code = str(error.response.get("Error", {}).get("Code", ""))
        said = code if re.fullmatch(r"[A-Za-z.]{1,64}", code) else "it says nothing that can be read"
        raise Unavailable(f"{access.service} does not answer: {said}: see the keys in config/client") from None
    except (errors.BotoCoreError, KeyError) as error:
        raise Unavailable(f"{access.service} cannot be asked: {describe_failure(error)}") from None


@functools.lru_cache(maxsize=16)
def _client(access: Access) -> tuple[Any, Any]:
    try:
        from botocore import exceptions
        from botocore.config import Config
        from botocore.credentials import AssumeRoleCredentialFetcher, Credentials, DeferredRefreshableCredentials
        from botocore.session import Session
    except ImportError:
        raise Unavailable(
            "asking EC2 and IAM needs a library: pip install 'holdfast-secrets[aws]' on every node"
        ) from None
    settings = Config(
        connect_timeout=TIMEOUT_S, read_timeout=TIMEOUT_S, retries={"total_max_attempts": 1},
        parameter_validation=False,
    )  # fmt: skip
    session, key = Session(), Credentials(access.access_key, access.secret_key)
    create = functools.partial(session.create_client, region_name=access.region, config=settings)
    if access.assumed is not None:
        role, external_id, endpoint = access.assumed
        more = {"RoleSessionName": "holdfast", **({"ExternalId": external_id} if external_id else {})}
        fetcher = AssumeRoleCredentialFetcher(functools.partial(create, endpoint_url=endpoint), key, role, more)
        key = DeferredRefreshableCredentials(fetcher.fetch_credentials, "assume-role")
    session._credentials = key  # noqa: SLF001  (botocore's own way for keys that end; none is looked for elsewhere)
    return create(access.service, endpoint_url=access.endpoint), exceptions
