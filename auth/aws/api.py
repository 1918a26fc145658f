"""Looks up instances and principals with botocore. These functions block.

Without an endpoint or a key, the SDK's default endpoint or credential chain is used.
"""

import functools
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

import msgspec

from holdfast.auth.aws import principals
from holdfast.auth.common.rejections import LoginRejected
from holdfast.common import http, insecure
from holdfast.common.tls import describe_failure
from holdfast.core.outbound.failures import is_outage, transport_error
from holdfast.core.plugin.helpers import aws_transport
from holdfast.core.plugin.side_effects import Deadline, NothingDone
from holdfast.proto.errors import FailedPrecondition, NotAttempted, Rejected, Unreachable

TIMEOUT_S = 5

_THROTTLED = ("Throttling", "ThrottlingException", "RequestLimitExceeded")
_EXPIRED = ("RequestExpired", "ExpiredToken")
"""AWS error codes that have status 400 but do not mean that the instance or principal is unknown."""


class Access(msgspec.Struct, frozen=True):
    """The endpoint and credentials for one service. region: the signing region. assumed: the role ARN, external ID,
    STS endpoint and STS region for another account.
    """

    service: str
    endpoint: str
    access_key: str
    secret_key: str
    region: str
    assumed: tuple[str, str, str, str] | None = None

    def __repr__(self) -> str:
        return f"<Access to {self.service}>"


class Instance(msgspec.Struct, frozen=True):
    """A running EC2 instance. account: its owner. profile: the ARN of its instance profile, or empty."""

    id: str
    account: str
    image: str
    vpc: str
    subnet: str
    profile: str
    tags: Mapping[str, str] = {}


def instance(access: Access, instance_id: str) -> Instance:
    """Look up a running instance. Raises LoginRejected if there is none, or Unavailable."""

    def find(client: Any) -> Instance:
        matches = [
            (group["OwnerId"], description)
            for group in client.describe_instances(InstanceIds=[instance_id])["Reservations"]
            for description in group["Instances"]
        ]
        if len(matches) != 1 or matches[0][1]["State"]["Name"] != "running":
            raise LoginRejected("the instance is not running")
        account, description = matches[0]
        profile = description.get("IamInstanceProfile") or {}
        vpc, subnet = description.get("VpcId", ""), description.get("SubnetId", "")
        tags = {tag["Key"]: tag["Value"] for tag in description.get("Tags") or ()}
        return Instance(
            description["InstanceId"],
            account,
            description.get("ImageId", ""),
            vpc,
            subnet,
            profile.get("Arn", ""),
            tags,
        )

    return _call_aws(access, find, "the instance does not exist in EC2")


def role_of(access: Access, profile_arn: str) -> str:
    """Return the ARN of the role in an instance profile. Raises LoginRejected or Unavailable."""
    name = profile_arn.rpartition("/")[2]

    def find(client: Any) -> str:
        roles = client.get_instance_profile(InstanceProfileName=name)["InstanceProfile"]["Roles"]
        return str(roles[0]["Arn"]) if roles else ""

    return _call_aws(access, find, "the instance profile does not exist in IAM")


def principal(access: Access, who: principals.Name) -> tuple[str, str]:
    """Return the full ARN and the unique ID of a user or role. Raises LoginRejected or Unavailable."""

    def find(client: Any) -> tuple[str, str]:
        if who.kind == "user":
            description = client.get_user(UserName=who.name)["User"]
            return description["Arn"], description["UserId"]
        description = client.get_role(RoleName=who.name)["Role"]
        return description["Arn"], description["RoleId"]

    arn, unique_id = _call_aws(access, find, f"the {who.kind} does not exist in IAM")
    if principals.parse(arn).canonical != who.canonical:  # IAM looks up names in the account of the credentials
        raise LoginRejected(
            f"the principal belongs to account {who.account}, but access_key to another account: see config/sts"
        )
    return arn, unique_id


def create_access_key(access: Access, until: Deadline) -> tuple[str, str]:
    """Create an access key for the calling user, and return its ID and secret. Raises NothingDone or Unavailable."""

    def create(client: Any) -> tuple[str, str]:
        until.remaining_s()
        try:
            key = client.create_access_key()["AccessKey"]
        except client.exceptions.LimitExceededException:
            raise NothingDone(FailedPrecondition("the IAM user has two access keys: delete the unused one")) from None
        return key["AccessKeyId"], key["SecretAccessKey"]

    try:
        return _call_aws(access, create, "")
    except LoginRejected:
        raise NothingDone(FailedPrecondition("IAM rejected the request: access_key must be an IAM user's")) from None


def delete_access_key(access: Access, key_id: str, until: Deadline) -> None:
    """Delete an access key of the calling user, if it exists. Raises Unavailable."""

    def delete(client: Any) -> None:
        until.remaining_s()
        with suppress(client.exceptions.NoSuchEntityException):
            client.delete_access_key(AccessKeyId=key_id)

    try:
        _call_aws(access, delete, "")
    except LoginRejected:
        raise Rejected("IAM rejected the deletion of the previous access key") from None


def _call_aws[T](access: Access, find: Callable[[Any], T], unknown: str) -> T:
    client, errors = _client(access)
    from botocore.parsers import ResponseParserError

    try:
        return find(client)
    except errors.ClientError as error:
        code = str(error.response.get("Error", {}).get("Code", ""))
        if code in _THROTTLED:
            raise Unreachable(f"{access.service} is throttling requests ({code}): retry later") from None
        if error.response.get("ResponseMetadata", {}).get("HTTPStatusCode") in (400, 404) and code not in _EXPIRED:
            raise LoginRejected(unknown) from None
        said = code if re.fullmatch(r"[A-Za-z.]{1,64}", code) else "unknown error"
        raise Rejected(f"{access.service} returned an error ({said}): check the credentials in config/client") from None
    except (errors.ConnectionError, errors.HTTPClientError) as error:
        raise transport_error(error, f"{access.service} cannot be reached: {describe_failure(error)}") from None
    except errors.BotoCoreError as error:
        raise NotAttempted(f"{access.service} cannot be called ({type(error).__name__}): check config/client") from None
    except ResponseParserError, KeyError:
        raise Rejected(f"{access.service} returned an unexpected response: check config/client") from None


def _send(session: Any, request: Any, **event: Any) -> Any:
    """Send botocore's request. An outage is detected here, because botocore cannot parse a proxy's error page."""
    limits = http.Limits(3 * TIMEOUT_S, aws_transport.BYTES_MAX, TIMEOUT_S)
    response = aws_transport.send(session, limits, lambda: None, request, **event)
    if is_outage(response.status_code):
        raise Unreachable(f"AWS returned HTTP status {response.status_code}: retry later")
    return response


@functools.lru_cache(maxsize=16)
def _client(access: Access) -> tuple[Any, Any]:
    try:
        from botocore import exceptions
        from botocore.config import Config
        from botocore.credentials import AssumeRoleCredentialFetcher, Credentials, DeferredRefreshableCredentials
        from botocore.session import Session
    except ImportError:
        raise NotAttempted(
            "EC2 and IAM lookups need an optional library: pip install 'holdfast-secrets[aws]' on every node"
        ) from None
    settings = Config(
        retries={"total_max_attempts": 1},
        parameter_validation=False,
    )
    insecure.enforce(insecure.url_risks("the AWS endpoint", access.endpoint or ""))
    session = Session()
    try:
        key = Credentials(access.access_key, access.secret_key) if access.access_key else session.get_credentials()
    except exceptions.BotoCoreError:
        key = None
    if key is None:
        raise NotAttempted("the node has no AWS credentials: write access_key and secret_key to config/client")
    session.register("before-send", functools.partial(_send, session))
    create = functools.partial(session.create_client, region_name=access.region, config=settings)
    if access.assumed is not None:
        role, external_id, endpoint, region = access.assumed
        more = {"RoleSessionName": "holdfast", **({"ExternalId": external_id} if external_id else {})}
        fetcher = AssumeRoleCredentialFetcher(
            functools.partial(create, endpoint_url=endpoint, region_name=region), key, role, more
        )
        key = DeferredRefreshableCredentials(fetcher.fetch_credentials, "assume-role")
    session._credentials = key  # noqa: SLF001  (botocore's own way for keys that end; none is looked for elsewhere)
    return create(access.service, endpoint_url=access.endpoint or None), exceptions
