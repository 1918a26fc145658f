"""The IAM and STS client, built on botocore (the `aws` extra).

Every call blocks, checks its deadline immediately before sending, and raises NothingDone if it certainly had no effect.
AWS's messages can quote the request, so errors include them only after redaction.
"""

import contextlib
import functools
import json
import logging
import re
import secrets
import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Any

import msgspec

from holdfast.common import http
from holdfast.common.aws_regions import iam_region
from holdfast.common.insecure import url_risks
from holdfast.common.tls import describe_failure
from holdfast.core.outbound.attempts import prefer_working
from holdfast.core.outbound.destinations import url_address
from holdfast.core.outbound.failures import transport_error
from holdfast.core.plugin.helpers import aws_transport
from holdfast.core.plugin.helpers.http_json import enforce_before_connecting
from holdfast.core.plugin.helpers.provider_errors import redact_reason
from holdfast.core.plugin.internal.error_kinds import EXPLAINED
from holdfast.core.plugin.side_effects import Deadline, NothingDone, attempt_all, in_order
from holdfast.engines.aws.records import ASSUMED, FEDERATED, Role, RootConfig
from holdfast.proto.errors import FailedPrecondition, HoldfastError, Overloaded, Unavailable, Unreachable

_CONNECT_S, _READ_S = 5, 10

_CLOCK_TOLERANCE_S = 3
"""The tolerance for time comparisons: AWS reports whole seconds, and node clocks differ slightly."""

_THROTTLED = frozenset({"Throttling", "ThrottlingException", "RequestLimitExceeded", "TooManyRequestsException"})
_FAILED = frozenset({"ServiceUnavailable", "ServiceFailure", "InternalFailure", "InternalError"})
_NOT_FOUND = "NoSuchEntity"

_PRIVATE = ("ExternalId", "TokenCode", "Policy", "PolicyArn", "PolicyDocument")
"""The arguments that an error must not show to a client who may only request credentials."""

_REPEATABLE = ("assume_role", "get_", "list_")
"""The prefixes of the operations that change nothing in the account."""

_ATTEMPTS, _PAUSE_S = 5, 0.5
"""How often a request about a new user is sent, and the delay in seconds between the attempts."""

_DEFAULT_RETRIES = 3
"""What Vault's SDK uses for `max_retries=-1`."""

_BACKOFF_S, _THROTTLED_BACKOFF_S, _BACKOFF_S_MAX = 0.03, 0.5, 2.0
"""The first delay after a failure, and after throttling. It doubles up to the maximum, and up to 100% is added."""

_SPARE_S = 1.0
"""How long before the deadline a retry must be expected to end."""

_ATTACHMENTS = (
    ("list_access_keys", "AccessKeyMetadata", "AccessKeyId", "delete_access_key", "AccessKeyId"),
    ("list_groups_for_user", "Groups", "GroupName", "remove_user_from_group", "GroupName"),
    ("list_attached_user_policies", "AttachedPolicies", "PolicyArn", "detach_user_policy", "PolicyArn"),
    ("list_user_policies", "PolicyNames", "", "delete_user_policy", "PolicyName"),
)
"""The API calls that detach each kind of resource from an IAM user before the user is deleted.

Each entry has the list operation, its items and their key, and the delete operation and its argument.
"""

_LATER_ATTACHMENTS = (
    ("list_signing_certificates", "Certificates", "CertificateId", "delete_signing_certificate", "CertificateId"),
    ("list_ssh_public_keys", "SSHPublicKeys", "SSHPublicKeyId", "delete_ssh_public_key", "SSHPublicKeyId"),
    (
        "list_service_specific_credentials",
        "ServiceSpecificCredentials",
        "ServiceSpecificCredentialId",
        "delete_service_specific_credential",
        "ServiceSpecificCredentialId",
    ),
)
"""The same for what only others attach. These calls, and their permissions, are needed only after a conflict."""


_client_lock = threading.Lock()


class AccessKey(msgspec.Struct, frozen=True):
    """An IAM access key."""

    key_id: str
    secret: str
    account: str = ""
    """The ID of the AWS account, for the key of a new user."""

    def __repr__(self) -> str:
        return "<AccessKey>"


class StsRequest(msgspec.Struct, frozen=True):
    """A request for STS credentials. `kind` is ASSUMED, FEDERATED or SESSION, and `session` is the session name."""

    kind: str
    duration_s: int
    session: str
    role_arn: str = ""
    mfa_code: str = ""


@dataclass(frozen=True)
class _Service:
    """A botocore client, and the limits of its retries."""

    client: Any
    until: Deadline
    retries: int
    retries_connection: bool = True
    """Whether to repeat a call that could not connect."""

    def may_retry(self, operation: str, error: Exception) -> bool:
        """Return whether a call that failed with this error may be sent again."""
        if not isinstance(error, NothingDone):
            return operation.startswith(_REPEATABLE)
        return isinstance(error.error, Overloaded) or (isinstance(error.error, Unavailable) and self.retries_connection)


class AwsClient:
    """The AWS operations that the engine uses. Each takes the root configuration to connect with."""

    def make_user(self, root: RootConfig, role: Role, name: str, policy: str, until: Deadline) -> AccessKey:
        """Create an IAM user for the role and return its access key. `policy` names the inline policy."""
        iam = _client("iam", root, until)
        keys: list[AccessKey] = []
        users: list[Any] = []
        tags = [{"Key": key, "Value": value} for key, value in role.iam_tags.items()]
        boundary = {"PermissionsBoundary": role.permissions_boundary_arn} if role.permissions_boundary_arn else {}

        def call(operation: str, **more: Any) -> Callable[[], object]:
            return lambda: _retry_until_propagated(lambda: _call(iam, operation, UserName=name, **more))

        in_order(
            lambda: users.append(
                _call(iam, "create_user", UserName=name, Path=role.user_path or "/", Tags=tags, **boundary)
            ),
            *(call("attach_user_policy", PolicyArn=arn) for arn in role.policy_arns),
            *(
                [call("put_user_policy", PolicyName=policy, PolicyDocument=role.policy_document)]
                if role.policy_document
                else []
            ),
            *(call("add_user_to_group", GroupName=group) for group in role.iam_groups),
            lambda: keys.append(_retry_until_propagated(lambda: _new_key(iam, name))),
        )
        account = re.search(r"::(\d+):", users[0].get("User", {}).get("Arn", ""))
        return msgspec.structs.replace(keys[0], account=account[1] if account else "")

    def account_id(self, root: RootConfig, until: Deadline) -> str:
        """Return the ID of the engine's AWS account. That needs no permission."""
        return str(_call_sts(root, "get_caller_identity", until, {})["Account"])

    def remove_user(self, root: RootConfig, name: str, until: Deadline) -> bool:
        """Delete an IAM user with all that is attached to it, and return whether it was found.

        The keys are deleted first, and a failure does not stop the other steps, each of which reduces the access.
        """
        iam = _client("iam", root, until)
        deleted: list[bool] = []
        steps = (functools.partial(_detach, iam, name, attachment) for attachment in _ATTACHMENTS)
        attempt_all((*steps, lambda: deleted.append(_delete_user(iam, name))))
        return deleted[0]

    def token(self, root: RootConfig, role: Role, request: StsRequest, until: Deadline) -> Mapping[str, Any]:
        """Request credentials from STS and return its response. The policies of the role's groups become session
        policies.
        """
        arns, documents = list(role.policy_arns), [role.policy_document] if role.policy_document else []
        if role.iam_groups:
            iam = _client("iam", root, until)
            for group in role.iam_groups:
                attached = _list_all(iam, "list_attached_group_policies", "AttachedPolicies", GroupName=group)
                arns += [policy["PolicyArn"] for policy in attached]
                for name in _list_all(iam, "list_group_policies", "PolicyNames", GroupName=group):
                    document = _call(iam, "get_group_policy", GroupName=group, PolicyName=name)["PolicyDocument"]
                    documents.append(document if isinstance(document, str) else json.dumps(document))
            if not arns and not documents:  # without a session policy, AWS applies no restriction
                raise NothingDone(
                    FailedPrecondition("the role's iam_groups have no policies: attach policies to the groups")
                )
        arguments: dict[str, Any] = {"DurationSeconds": request.duration_s}
        if request.kind in (ASSUMED, FEDERATED):
            arguments |= {"PolicyArns": [{"arn": arn} for arn in dict.fromkeys(arns)]} if arns else {}
            arguments |= {"Policy": _merge_policies(documents)} if documents else {}
            arguments |= {"Tags": [{"Key": key, "Value": value} for key, value in role.session_tags.items()]}
        if request.kind == ASSUMED:
            arguments |= {"RoleArn": request.role_arn, "RoleSessionName": request.session}
            arguments |= {"ExternalId": role.external_id} if role.external_id else {}
            return _call_sts(root, "assume_role", until, arguments)
        if request.kind == FEDERATED:
            return _call_sts(root, "get_federation_token", until, {"Name": request.session, **arguments})
        if role.mfa_serial_number:
            arguments |= {"SerialNumber": role.mfa_serial_number, "TokenCode": request.mfa_code}
        return _call_sts(root, "get_session_token", until, arguments)

    def user_id(self, root: RootConfig, name: str, until: Deadline) -> str:
        """Return the unique ID of an IAM user, or "" if it cannot be read. Rotations do not need that permission."""
        try:
            return str(_call(_client("iam", root, until), "get_user", UserName=name)["User"]["UserId"])
        except NothingDone, Unavailable:
            return ""

    def has_active_key(self, root: RootConfig, name: str, key_id: str, until: Deadline) -> bool:
        """Return whether a user's access key exists and is enabled."""
        keys = _call(_client("iam", root, until), "list_access_keys", UserName=name)["AccessKeyMetadata"]
        return any(key["AccessKeyId"] == key_id and key["Status"] == "Active" for key in keys)

    def change_key(self, root: RootConfig, name: str, current: str, until: Deadline) -> AccessKey:
        """Create a new access key for the user `name`, or for the calling identity if `name` is empty.

        IAM allows two keys per user, so if a named user has two, the oldest key other than `current` is deleted first.
        The calling identity's keys are never deleted.
        """
        iam = _client("iam", root, until)
        if name:
            keys = _call(iam, "list_access_keys", UserName=name)["AccessKeyMetadata"]
            others = [key for key in keys if key["AccessKeyId"] != current]
            if len(keys) > 1:
                _delete_if_exists(
                    iam, "delete_access_key", UserName=name, AccessKeyId=min(others, key=_created_at)["AccessKeyId"]
                )
        return _new_key(iam, name)

    def delete_unknown_keys(
        self, root: RootConfig, name: str, known: Collection[str], since: float, now: datetime, until: Deadline
    ) -> None:
        """Delete orphaned access keys: those created since `since` whose ids are not in `known`.

        `since` is a Unix time on this node's clock. `now` is that clock's current time, used to correct for clock skew.
        """
        iam, user = _client("iam", root, until), {"UserName": name} if name else {}
        with _ignore_not_found():
            response = _call(iam, "list_access_keys", **user)
            skew_s = (parsedate_to_datetime(response["ResponseMetadata"]["HTTPHeaders"]["date"]) - now).total_seconds()
            for key in response["AccessKeyMetadata"]:
                if key["AccessKeyId"] not in known and _created_at(key) >= since + skew_s - _CLOCK_TOLERANCE_S:
                    _delete_if_exists(iam, "delete_access_key", **user, AccessKeyId=key["AccessKeyId"])

    def remove_key(self, root: RootConfig, name: str, key_id: str, until: Deadline) -> bool:
        """Delete an access key, and return whether it was found."""
        user = {"UserName": name} if name else {}
        return _delete_if_exists(_client("iam", root, until), "delete_access_key", **user, AccessKeyId=key_id)


def _detach(iam: _Service, user: str, attachment: tuple[str, str, str, str, str]) -> None:
    listing, items, key, removal, argument = attachment
    attempt_all(
        functools.partial(_delete_if_exists, iam, removal, UserName=user, **{argument: item[key] if key else item})
        for item in _list_if_exists(iam, listing, items, UserName=user)
    )


def _delete_user(iam: _Service, user: str) -> bool:
    """Delete a user, if necessary after what others have attached. Return whether it was found."""
    try:
        return _delete_if_exists(iam, "delete_user", UserName=user)
    except _AwsRejected as error:
        if error.code != "DeleteConflict":
            raise
    steps = (functools.partial(_detach, iam, user, attachment) for attachment in _LATER_ATTACHMENTS)
    denial: HoldfastError | None = None
    try:
        attempt_all((functools.partial(_remove_console_access, iam, user), *steps))
    except FailedPrecondition as error:  # the user may have nothing of that kind
        denial = error
    try:
        _delete_if_exists(iam, "delete_user", UserName=user)
    except _AwsRejected as error:
        raise FailedPrecondition((denial or error.error).message, details=EXPLAINED) from None
    return True


def _remove_console_access(iam: _Service, user: str) -> None:
    """The password goes first, so that it never works without its second factor."""
    _delete_if_exists(iam, "delete_login_profile", UserName=user)
    for device in _list_if_exists(iam, "list_mfa_devices", "MFADevices", UserName=user):
        serial = device["SerialNumber"]
        _delete_if_exists(iam, "deactivate_mfa_device", UserName=user, SerialNumber=serial)
        if ":mfa/" in serial:
            _delete_if_exists(iam, "delete_virtual_mfa_device", SerialNumber=serial)


def _created_at(key: Mapping[str, Any]) -> float:
    created: datetime = key["CreateDate"]
    return created.astimezone(UTC).timestamp()


def _new_key(iam: _Service, name: str) -> AccessKey:
    key = _call(iam, "create_access_key", **({"UserName": name} if name else {}))["AccessKey"]
    return AccessKey(key["AccessKeyId"], key["SecretAccessKey"])


def _merge_policies(documents: Collection[str]) -> str:
    """Merge policy documents into one that contains all their statements."""
    if len(documents) == 1:
        return next(iter(documents))
    statements: list[Any] = []
    for document in documents:
        statement = json.loads(document).get("Statement", [])
        statements += statement if isinstance(statement, list) else [statement]
    return json.dumps({"Version": "2012-10-17", "Statement": statements}, separators=(",", ":"))


def _call_sts(root: RootConfig, operation: str, until: Deadline, more: Mapping[str, Any]) -> Mapping[str, Any]:
    """Call STS at the configured endpoint, or at the first reachable fallback endpoint.

    more: the parameters of the STS operation.
    """
    endpoints = [(root.sts_endpoint, root.sts_region or root.region)]
    endpoints += zip(root.sts_fallback_endpoints, root.sts_fallback_regions, strict=True)
    first_error: NothingDone | None = None
    for number, (endpoint, region) in enumerate(prefer_working(endpoints, _sts_address), 1):
        config = msgspec.structs.replace(root, sts_endpoint=endpoint, sts_region=region)
        try:
            sts = replace(_client("sts", config, until), retries_connection=number == len(endpoints))
            response: Mapping[str, Any] = _call(sts, operation, **more)
        except NothingDone as error:
            if not isinstance(error.error, Unavailable):
                raise
            first_error = first_error or error
        else:
            return response
    assert first_error is not None, "there is one place at least"
    raise first_error


def _sts_address(endpoint_and_region: tuple[str, str]) -> str:
    endpoint, region = endpoint_and_region
    return url_address(endpoint or f"https://sts.{region or 'us-east-1'}.amazonaws.com")


@functools.cache
def _session() -> Any:
    """Return the shared botocore session. It caches service descriptions, but not the configured keys."""
    try:
        import botocore.session
    except ImportError:
        raise FailedPrecondition(
            "botocore is not installed on this node: run pip install 'holdfast-secrets[aws]' on every node"
        ) from None
    for name in ("botocore", "urllib3"):
        logging.getLogger(name).setLevel(logging.WARNING)  # lower levels log requests and responses
    return botocore.session.Session()


def _client(service: str, root: RootConfig, until: Deadline) -> _Service:
    """Create a client that sends no request after the deadline."""
    session = _session()
    from botocore import exceptions
    from botocore.config import Config

    left_s = until.remaining_s()
    endpoint = root.iam_endpoint if service == "iam" else root.sts_endpoint
    enforce_before_connecting(url_risks(f"{service}_endpoint", endpoint))
    region = (root.sts_region if service == "sts" else "") or root.region
    key_id, secret = (root.retired, root.retired_secret) if root.retired_secret else (root.access_key, root.secret_key)
    config = Config(
        retries={"total_max_attempts": 1},  # its retries would hide whether an earlier attempt took effect
        parameter_validation=False,  # validation errors quote the invalid value
    )
    try:
        with _client_lock:
            region = region or session.get_config_variable("region") or "us-east-1"
            client = session.create_client(
                service,
                region_name=iam_region(region) if service == "iam" and endpoint else region,
                endpoint_url=endpoint or None,
                aws_access_key_id=key_id or None,
                aws_secret_access_key=secret or None,
                config=config,
            )
    except (exceptions.BotoCoreError, ValueError) as error:
        raise NothingDone(
            FailedPrecondition(f"cannot create an AWS client ({type(error).__name__}): check region in config/root")
        ) from None
    limits = http.Limits(left_s, aws_transport.BYTES_MAX, _READ_S, connect_s=_CONNECT_S)
    client.meta.events.register(
        "before-send", functools.partial(aws_transport.send, session, limits, until.remaining_s)
    )
    return _Service(client, until, _DEFAULT_RETRIES if root.max_retries < 0 else root.max_retries)


def _call(service: _Service, operation: str, **arguments: Any) -> Any:
    """Send a request, and retry after throttling, server errors and failures to connect while the deadline allows.

    A change is not repeated after a server error or a lost response, because it may have taken effect. If the retry
    of another call is rejected, for example because its MFA code is now used up, the earlier error is raised.
    """
    unknown_outcome: Unavailable | None = None
    attempts = 0
    while True:
        began_s = time.monotonic()
        try:
            return _send(service.client, operation, **arguments)
        except (NothingDone, Unavailable) as error:
            if isinstance(error, _AwsRejected) and error.code == _NOT_FOUND:
                raise
            if isinstance(error, Unavailable):
                unknown_outcome = error
            pause_s = _backoff_s(error, attempts)
            attempts += 1
            needed_s = pause_s + time.monotonic() - began_s + _SPARE_S
            may_retry = attempts <= service.retries and service.may_retry(operation, error)
            if not may_retry or not _has_time(service.until, needed_s):
                raise unknown_outcome or error from None
        time.sleep(pause_s)


def _backoff_s(error: Exception, earlier_retries: int) -> float:
    is_throttled = isinstance(error, NothingDone) and isinstance(error.error, Overloaded)
    first_s = _THROTTLED_BACKOFF_S if is_throttled else _BACKOFF_S
    return min(first_s * (1 << earlier_retries), _BACKOFF_S_MAX) * secrets.SystemRandom().uniform(1, 2)


def _has_time(until: Deadline, needed_s: float) -> bool:
    try:
        return until.remaining_s() > needed_s
    except Unavailable:
        return False


def _send(client: Any, operation: str, **arguments: Any) -> Any:
    from botocore import exceptions

    try:
        return getattr(client, operation)(**arguments)
    except exceptions.ClientError as error:
        status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 400)
        details = error.response.get("Error", {})
        reason = redact_reason(str(details.get("Message") or ""), (arguments.get(name, "") for name in _PRIVATE))
        raise _translate_error(str(details.get("Code", "")), status, reason) from None
    except exceptions.NoCredentialsError, exceptions.PartialCredentialsError, exceptions.CredentialRetrievalError:
        raise NothingDone(
            FailedPrecondition("no AWS credentials are configured: write access_key and secret_key to config/root")
        ) from None
    except (
        exceptions.EndpointConnectionError,
        exceptions.ConnectTimeoutError,
        exceptions.ProxyConnectionError,
    ) as error:
        advice = "check the node's network and the endpoints in config/root"
        raise NothingDone(Unreachable(f"AWS cannot be reached ({describe_failure(error)}): {advice}")) from None
    except exceptions.BotoCoreError as error:
        raise transport_error(error, f"AWS did not respond ({describe_failure(error)}): retry") from None


def _translate_error(code: str, status: int = 400, reason: str = "") -> Exception:
    safe_code = code if code.isascii() and code.replace(".", "").isalnum() and len(code) <= 64 else "an unknown error"
    if code in _THROTTLED or status == 429:
        return NothingDone(Overloaded("AWS is throttling requests: retry in a moment"))
    if code in _FAILED or status >= 500:
        return Unreachable(f"AWS is temporarily unavailable ({safe_code}): retry later")
    return _AwsRejected(safe_code, reason)


class _AwsRejected(NothingDone):
    """AWS rejected the request. `code` is the AWS error code."""

    def __init__(self, code: str, reason: str = "") -> None:
        cause = f"{code}: {reason}" if reason else code
        if code == "ValidationError":
            advice = "check the request's parameters, such as ttl, and the role"
        else:
            advice = "check the role and the permissions of the key in config/root"
        what = f"AWS rejected the request ({cause}): {advice}"
        super().__init__(FailedPrecondition(what))
        self.code = code


def _delete_if_exists(iam: _Service, removal: str, **arguments: Any) -> bool:
    """Call a delete operation, and return whether the entity was found."""
    try:
        _call(iam, removal, **arguments)
    except _AwsRejected as error:
        if error.code != _NOT_FOUND:
            raise
        return False
    return True


def _retry_until_propagated[T](step: Callable[[], T]) -> T:
    """Run a step on a new user, and retry for a few seconds while IAM does not find an entity."""
    for _ in range(_ATTEMPTS - 1):
        try:
            return step()
        except _AwsRejected as error:
            if error.code != _NOT_FOUND:
                raise
            time.sleep(_PAUSE_S)
    return step()


def _list_if_exists(iam: _Service, operation: str, members: str, **arguments: Any) -> list[Any]:
    """Return all items of a list operation, or an empty list if the entity does not exist."""
    items: list[Any] = []
    with _ignore_not_found():
        items += _list_all(iam, operation, members, **arguments)
    return items


def _list_all(iam: _Service, operation: str, members: str, **arguments: Any) -> list[Any]:
    """Return the items of a paginated list operation, stopping once there are 1000 or more."""
    page = _call(iam, operation, **arguments)
    items = list(page.get(members, ()))
    while page.get("IsTruncated") and len(items) < 1000:
        page = _call(iam, operation, Marker=page["Marker"], **arguments)
        items += page[members]
    return items


@contextlib.contextmanager
def _ignore_not_found() -> Iterator[None]:
    try:
        yield
    except _AwsRejected as error:
        if error.code != _NOT_FOUND:
            raise
