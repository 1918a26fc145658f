"""Conformance samples for the AWS engine, with an in-memory fake of AWS."""

import hashlib
from collections.abc import Collection, Mapping
from datetime import datetime
from typing import Any

from holdfast.core.plugin.conformance import Conformance, Sample
from holdfast.core.plugin.side_effects import Deadline, NothingDone
from holdfast.engines.aws import AwsEngine
from holdfast.engines.aws.client import AccessKey, AwsClient, StsRequest
from holdfast.engines.aws.records import Role, RootConfig
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound


def _key(*seeds: str) -> AccessKey:
    digest = hashlib.sha256(" ".join(seeds).encode()).hexdigest()
    return AccessKey(f"AKIA{digest[:16].upper()}", digest[16:56])


class FakeAws(AwsClient):
    """users: the access key IDs, by user name."""

    def __init__(self) -> None:
        self.users: dict[str, set[str]] = {"app": set()}

    def make_user(self, root: RootConfig, role: Role, name: str, policy: str, until: Deadline) -> AccessKey:
        key = _key(name)
        self.users[name] = {key.key_id}
        return key

    def remove_user(self, root: RootConfig, name: str, until: Deadline) -> bool:
        return self.users.pop(name, None) is not None

    def token(self, root: RootConfig, role: Role, request: StsRequest, until: Deadline) -> Mapping[str, Any]:
        key = _key(request.session)
        keys = {"AccessKeyId": key.key_id, "SecretAccessKey": key.secret, "SessionToken": "token"}
        return {"Credentials": keys, "AssumedRoleUser": {"Arn": request.role_arn}}

    def user_id(self, root: RootConfig, name: str, until: Deadline) -> str:
        return "AIDAEXAMPLE"

    def has_active_key(self, root: RootConfig, name: str, key_id: str, until: Deadline) -> bool:
        return key_id in self.users[name]

    def change_key(self, root: RootConfig, name: str, current: str, until: Deadline) -> AccessKey:
        if name and name not in self.users:
            raise NothingDone(FailedPrecondition("there is no such user"))
        key = _key(name, current)
        if name:
            self.users[name] = {key.key_id} | ({current} if current else set())
        return key

    def delete_unknown_keys(
        self, root: RootConfig, name: str, known: Collection[str], since: float, now: datetime, until: Deadline
    ) -> None:
        if name:
            self.users[name] &= set(known)

    def remove_key(self, root: RootConfig, name: str, key_id: str, until: Deadline) -> bool:
        if name:
            self.users[name].discard(key_id)
        return True


FAKE = FakeAws()

POLICY = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "ec2:Describe*", "Resource": "*"}]}

_ROOT = {"access_key": "AKIAEXAMPLE", "secret_key": "s3cr3t-of-the-root", "region": "us-west-2"}

AWS = Conformance(
    lambda: AwsEngine(FAKE),
    [
        Sample("read", "config/root", rejected=NotFound),
        Sample("update", "config/rotate-root", rejected=FailedPrecondition),
        Sample("update", "config/root", {**_ROOT, "iam_endpoint": "ftp://iam.example"}, rejected=InvalidArgument),
        Sample("update", "config/root", {**_ROOT, "username_template": "{{"}, rejected=InvalidArgument),
        Sample("update", "config/root", _ROOT),
        Sample("read", "config/root", answers={"access_key": "AKIAEXAMPLE", "region": "us-west-2", "max_retries": -1}),
        Sample("read", "config/lease", rejected=NotFound),
        Sample("update", "config/lease", {"lease": "30m"}, rejected=InvalidArgument),
        Sample("update", "config/lease", {"lease": "30m", "lease_max": "12h"}),
        Sample("read", "config/lease", answers={"lease": "30m0s", "lease_max": "12h0m0s"}),
        Sample("list", "roles", rejected=NotFound),
        Sample("read", "roles/web", rejected=NotFound),
        Sample("update", "roles/web", {"policy_document": POLICY}, rejected=InvalidArgument),
        Sample("update", "roles/web", {"credential_type": "iam_user", "role_arns": "arn"}, rejected=InvalidArgument),
        Sample("update", "roles/web", {"credential_type": "iam_user", "policy_document": POLICY}),
        Sample("read", "roles/web", answers={"credential_type": "iam_user", "policy_arns": []}),
        Sample("update", "roles/old", {"policy": POLICY}),
        Sample("update", "roles/deploy", {"credential_type": "assumed_role", "role_arns": "arn:a,arn:b"}),
        Sample("update", "roles/session", {"credential_type": "session_token", "mfa_serial_number": "device"}),
        Sample("list", "roles", answers={"keys": ["deploy", "old", "session", "web"]}),
        Sample("read", "creds/web", answers={"session_token": None}),
        Sample("update", "creds/old", answers={"session_token": None}),
        Sample("read", "sts/old", {"ttl": "1h"}, answers={"session_token": "token", "ttl": 3600}),
        Sample("read", "creds/deploy", rejected=InvalidArgument),
        Sample("update", "sts/deploy", {"role_arn": "arn:b", "ttl": "20m"}, answers={"arn": "arn:b", "ttl": 1200}),
        Sample("update", "sts/deploy", {"role_arn": "arn:b", "ttl": "1m"}, rejected=InvalidArgument),
        Sample("update", "creds/session", rejected=InvalidArgument),
        Sample("update", "creds/session", {"mfa_code": "123456"}, answers={"ttl": 3600}),
        Sample("read", "creds/none", rejected=InvalidArgument),
        Sample("delete", "roles/old"),
        Sample("list", "static-roles", rejected=NotFound),
        Sample("read", "static-roles/app", rejected=NotFound),
        Sample("read", "static-creds/app", rejected=NotFound),
        Sample("update", "static-roles/app", {"username": "app", "rotation_period": 1}, rejected=InvalidArgument),
        Sample(
            "update", "static-roles/none", {"username": "none", "rotation_period": "1h"}, rejected=FailedPrecondition
        ),
        Sample("update", "static-roles/app", {"username": "app", "rotation_period": "1h"}),
        Sample("update", "static-roles/app", {"rotation_period": "2h"}, answers={"rotation_period": 7200}),
        Sample("update", "static-roles/app", {"username": "another"}, rejected=InvalidArgument),
        Sample("read", "static-roles/app", answers={"username": "app", "name": "app"}),
        Sample("list", "static-roles", answers={"keys": ["app"]}),
        Sample("read", "static-creds/app"),
        Sample("update", "config/rotate-root"),
        Sample("delete", "static-roles/none"),
    ],
    outside=lambda: {name for name in FAKE.users if name != "app"},
)  # fmt: skip
