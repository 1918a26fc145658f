"""What the engine asks of AWS, by botocore (the extra `aws`): users and keys of IAM, tokens of STS.

Every function blocks, asks its deadline right before anything is sent, and raises NothingDone where surely nothing was
done. AWS's texts go nowhere, since they quote requests: the code of an error says what it is.
"""

from __future__ import annotations

import contextlib
import functools
import json
import logging
import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Any

import msgspec

from holdfast.common.tls import describe_failure
from holdfast.core.plugin.acting import Deadline, NothingDone, in_order
from holdfast.engines.aws.records import ASSUMED, FEDERATED, Role, Root
from holdfast.proto.errors import FailedPrecondition, Overloaded, Unavailable

_CONNECT_S, _READ_S = 5, 10

_ROUNDED_S = 3
"""How much times may be off: AWS says them in whole seconds, and the nodes' clocks differ a little."""

_THROTTLED = frozenset({"Throttling", "ThrottlingException", "RequestLimitExceeded", "TooManyRequestsException"})
_FAILED = frozenset({"ServiceUnavailable", "ServiceFailure", "InternalFailure", "InternalError"})
_GONE = "NoSuchEntity"

_making = threading.Lock()


class Key(msgspec.Struct, frozen=True):
    """An access key."""

    key_id: str
    secret: str

    def __repr__(self) -> str:
        return "<Key>"


class Token(msgspec.Struct, frozen=True):
    """What is asked of STS. kind: one of ASSUMED, FEDERATED and SESSION. session: its name there."""

    kind: str
    duration_s: int
    session: str
    role_arn: str = ""
    mfa_code: str = ""


class Cloud:
    """AWS, as a configuration says."""

    def make_user(self, root: Root, role: Role, name: str, policy: str, until: Deadline) -> Key:
        """A user with what the role gives, and its key. policy: how the role's document is called there."""
        iam = _client("iam", root, until)
        made: list[Key] = []
        tags = [{"Key": key, "Value": value} for key, value in role.iam_tags.items()]
        boundary = {"PermissionsBoundary": role.permissions_boundary_arn} if role.permissions_boundary_arn else {}

        def call(operation: str, **more: Any) -> Callable[[], object]:
            return lambda: _ask(iam, operation, UserName=name, **more)

        in_order(
            call("create_user", Path=role.user_path or "/", Tags=tags, **boundary),
            *(call("attach_user_policy", PolicyArn=arn) for arn in role.policy_arns),
            *(
                [call("put_user_policy", PolicyName=policy, PolicyDocument=role.policy_document)]
                if role.policy_document
                else []
            ),
            *(call("add_user_to_group", GroupName=group) for group in role.iam_groups),
            lambda: made.append(_new_key(iam, name)),
        )
        return made[0]

    def remove_user(self, root: Root, name: str, until: Deadline) -> None:
        """Remove a user and all that it has, if it is there."""
        iam = _client("iam", root, until)
        for listing, members, member, removal, argument in (
            ("list_access_keys", "AccessKeyMetadata", "AccessKeyId", "delete_access_key", "AccessKeyId"),
            ("list_groups_for_user", "Groups", "GroupName", "remove_user_from_group", "GroupName"),
            ("list_attached_user_policies", "AttachedPolicies", "PolicyArn", "detach_user_policy", "PolicyArn"),
            ("list_user_policies", "PolicyNames", "", "delete_user_policy", "PolicyName"),
        ):
            for one in _listed(iam, listing, members, UserName=name):
                _gone(iam, removal, UserName=name, **{argument: one[member] if member else one})
        _gone(iam, "delete_user", UserName=name)

    def token(self, root: Root, role: Role, asked: Token, until: Deadline) -> Mapping[str, Any]:
        """Credentials of STS, as it answers. Those that a role with groups gives may do what the groups may."""
        arns, documents = list(role.policy_arns), [role.policy_document] if role.policy_document else []
        if role.iam_groups:
            iam = _client("iam", root, until)
            for group in role.iam_groups:
                attached = _pages(iam, "list_attached_group_policies", "AttachedPolicies", GroupName=group)
                arns += [one["PolicyArn"] for one in attached]
                for name in _pages(iam, "list_group_policies", "PolicyNames", GroupName=group):
                    found = _ask(iam, "get_group_policy", GroupName=group, PolicyName=name)["PolicyDocument"]
                    documents.append(found if isinstance(found, str) else json.dumps(found))
            if not arns and not documents:  # AWS would take it for no bounds at all
                raise NothingDone(
                    FailedPrecondition("the role's iam_groups have no policies: attach policies to the groups")
                )
        more: dict[str, Any] = {"DurationSeconds": asked.duration_s}
        if asked.kind in (ASSUMED, FEDERATED):
            more |= {"PolicyArns": [{"arn": arn} for arn in dict.fromkeys(arns)]} if arns else {}
            more |= {"Policy": _together(documents)} if documents else {}
            more |= {"Tags": [{"Key": key, "Value": value} for key, value in role.session_tags.items()]}
        if asked.kind == ASSUMED:
            more |= {"RoleArn": asked.role_arn, "RoleSessionName": asked.session}
            more |= {"ExternalId": role.external_id} if role.external_id else {}
            return _ask_sts(root, "assume_role", until, more)
        if asked.kind == FEDERATED:
            return _ask_sts(root, "get_federation_token", until, {"Name": asked.session, **more})
        if role.mfa_serial_number:
            more |= {"SerialNumber": role.mfa_serial_number, "TokenCode": asked.mfa_code}
        return _ask_sts(root, "get_session_token", until, more)

    def change_key(self, root: Root, name: str, current: str, until: Deadline) -> Key:
        """Another key for a user, or for who asks when there is no name. current: the id of the one that they use. A
        user can have two: the older one of the others makes room, but never one of who asks."""
        iam = _client("iam", root, until)
        if name:
            keys = _ask(iam, "list_access_keys", UserName=name)["AccessKeyMetadata"]
            others = [one for one in keys if one["AccessKeyId"] != current]
            if len(keys) > 1:
                _gone(iam, "delete_access_key", UserName=name, AccessKeyId=min(others, key=_made_at)["AccessKeyId"])
        return _new_key(iam, name)

    def forget_keys(
        self, root: Root, name: str, known: Collection[str], since: float, now: datetime, until: Deadline
    ) -> None:
        """Delete the keys that were made since a time, and are not known. since: a Unix time of this node's, which
        says `now`."""
        iam, who = _client("iam", root, until), {"UserName": name} if name else {}
        with _unless_gone():
            answer = _ask(iam, "list_access_keys", **who)
            ahead_s = (parsedate_to_datetime(answer["ResponseMetadata"]["HTTPHeaders"]["date"]) - now).total_seconds()
            for one in answer["AccessKeyMetadata"]:
                if one["AccessKeyId"] not in known and _made_at(one) >= since + ahead_s - _ROUNDED_S:
                    _gone(iam, "delete_access_key", **who, AccessKeyId=one["AccessKeyId"])

    def remove_key(self, root: Root, name: str, key_id: str, until: Deadline) -> None:
        """Delete a key, if it is there."""
        who = {"UserName": name} if name else {}
        _gone(_client("iam", root, until), "delete_access_key", **who, AccessKeyId=key_id)


def _made_at(key: Mapping[str, Any]) -> float:
    made: datetime = key["CreateDate"]
    return made.astimezone(UTC).timestamp()


def _new_key(iam: Any, name: str) -> Key:
    made = _ask(iam, "create_access_key", **({"UserName": name} if name else {}))["AccessKey"]
    return Key(made["AccessKeyId"], made["SecretAccessKey"])


def _together(documents: Collection[str]) -> str:
    """One policy that allows and denies what all of them do."""
    if len(documents) == 1:
        return next(iter(documents))
    statements: list[Any] = []
    for document in documents:
        found = json.loads(document).get("Statement", [])
        statements += found if isinstance(found, list) else [found]
    return json.dumps({"Version": "2012-10-17", "Statement": statements}, separators=(",", ":"))


def _ask_sts(root: Root, operation: str, until: Deadline, more: Mapping[str, Any]) -> Mapping[str, Any]:
    """By the endpoint, or by the first of those that stand in for it that is there."""
    places = [(root.sts_endpoint, root.sts_region or root.region)]
    places += zip(root.sts_fallback_endpoints, root.sts_fallback_regions, strict=True)
    nobody: NothingDone | None = None
    for endpoint, region in places:
        place = msgspec.structs.replace(root, sts_endpoint=endpoint, sts_region=region)
        try:
            answer: Mapping[str, Any] = _ask(_client("sts", place, until), operation, **more)
        except NothingDone as error:
            if not isinstance(error.error, Unavailable):
                raise
            nobody = nobody or error
        else:
            return answer
    assert nobody is not None, "there is one place at least"
    raise nobody


@functools.cache
def _session() -> Any:
    """What makes clients: it keeps the descriptions of AWS's services, and no key."""
    try:
        import botocore.session
    except ImportError:
        raise FailedPrecondition(
            "botocore is not installed on this node: run pip install 'holdfast-secrets[aws]' on every node"
        ) from None
    for name in ("botocore", "urllib3"):
        logging.getLogger(name).setLevel(logging.WARNING)  # below, they log requests and answers
    return botocore.session.Session()


def _client(service: str, root: Root, until: Deadline) -> Any:
    """A client that sends nothing after its deadline."""
    session = _session()
    from botocore import exceptions
    from botocore.config import Config

    left_s = until.remaining_s()
    endpoint = root.iam_endpoint if service == "iam" else root.sts_endpoint
    region = (root.sts_region if service == "sts" else "") or root.region or None
    config = Config(
        connect_timeout=min(_CONNECT_S, left_s),
        read_timeout=min(_READ_S, left_s),
        retries={"total_max_attempts": 1},  # or nobody would know whether the first attempt did anything
        parameter_validation=False,  # its errors quote what is wrong
    )
    try:
        with _making:
            client = session.create_client(
                service,
                region_name=region or session.get_config_variable("region") or "us-east-1",
                endpoint_url=endpoint or None,
                aws_access_key_id=root.access_key or None,
                aws_secret_access_key=root.secret_key or None,
                config=config,
            )
    except (exceptions.BotoCoreError, ValueError) as error:
        raise NothingDone(
            FailedPrecondition(f"cannot create an AWS client ({type(error).__name__}): check region in config/root")
        ) from None

    def in_time(**_: Any) -> None:
        until.remaining_s()

    client.meta.events.register("before-send", in_time)
    return client


def _ask(client: Any, operation: str, **arguments: Any) -> Any:
    from botocore import exceptions

    try:
        return getattr(client, operation)(**arguments)
    except exceptions.ClientError as error:
        raise _refusal(str(error.response.get("Error", {}).get("Code", ""))) from None
    except (exceptions.NoCredentialsError, exceptions.PartialCredentialsError, exceptions.CredentialRetrievalError):
        raise NothingDone(
            FailedPrecondition("no AWS credentials are configured: write access_key and secret_key to config/root")
        ) from None
    except (exceptions.EndpointConnectionError, exceptions.ConnectTimeoutError, exceptions.ProxyConnectionError):
        raise NothingDone(
            Unavailable("AWS cannot be reached: check the node's network and the endpoints in config/root")
        ) from None
    except exceptions.BotoCoreError as error:
        raise Unavailable(f"AWS did not respond ({describe_failure(error)}): retry") from None


def _refusal(code: str) -> Exception:
    shown = code if code.isascii() and code.replace(".", "").isalnum() and len(code) <= 64 else "an unknown error"
    if code in _THROTTLED:
        return NothingDone(Overloaded("AWS is throttling requests: retry in a moment"))
    if code in _FAILED:
        return Unavailable(f"AWS is temporarily unavailable ({shown}): retry later")
    return _Refused(shown)


class _Refused(NothingDone):
    """By AWS. code: its name there."""

    def __init__(self, code: str) -> None:
        what = f"AWS rejected the request ({code}): check the role and the permissions of the key in config/root"
        super().__init__(FailedPrecondition(what))
        self.code = code


def _gone(iam: Any, removal: str, **arguments: Any) -> None:
    """Remove something, if it is there."""
    with _unless_gone():
        _ask(iam, removal, **arguments)


def _listed(iam: Any, operation: str, members: str, **arguments: Any) -> list[Any]:
    """All that there is; nothing of who is gone."""
    found: list[Any] = []
    with _unless_gone():
        found += _pages(iam, operation, members, **arguments)
    return found


def _pages(iam: Any, operation: str, members: str, **arguments: Any) -> list[Any]:
    """All that there is."""
    page = _ask(iam, operation, **arguments)
    found = list(page[members])
    while page.get("IsTruncated") and len(found) < 1000:
        page = _ask(iam, operation, Marker=page["Marker"], **arguments)
        found += page[members]
    return found


@contextlib.contextmanager
def _unless_gone() -> Iterator[None]:
    try:
        yield
    except _Refused as refused:
        if refused.code != _GONE:
            raise
