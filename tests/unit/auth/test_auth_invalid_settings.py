"""Roles and configurations whose restrictions could not be enforced are rejected."""

from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.auth.aws import AwsMethod
from holdfast.auth.cert import CertMethod
from holdfast.auth.jwt import JwtMethod
from holdfast.proto.errors import InvalidArgument

IAM = {"bound_iam_principal_arn": "arn:aws:iam::111122223333:role/*", "resolve_aws_unique_ids": False}


@pytest.mark.parametrize(
    ("method", "path", "data", "message"),
    [
        (AwsMethod, "role/web", {"auth_type": "ec2"}, "would accept any AWS identity"),
        (AwsMethod, "role/web", IAM | {"bound_ami_id": "ami-1"}, "bound_ami_id applies only to instances"),
        (AwsMethod, "role/web", IAM | {"role_tag": "tag"}, "role_tag applies only to instances"),
        (AwsMethod, "role/web", IAM | {"auth_type": "ec2"}, "requires auth_type=iam"),
        (AwsMethod, "role/web", IAM | {"inferred_entity_type": "ec2_instance"}, "must be set together"),
        (AwsMethod, "config/client", {"sts_region": "example.com/"}, "the name of a region"),
        (CertMethod, "crls/list", {}, "exactly one of crl and url"),
        (JwtMethod, "role/web", {"role_type": "oidc", "user_claim": "sub"}, "allowed_redirect_uris is missing"),
    ],
)
async def test_invalid_setting_is_rejected(method: Any, path: str, data: dict[str, Any], message: str) -> None:
    node = await CoreNode(methods=[method()]).bootstrap()
    await node.ask("update", "sys/auth/method", {"type": method.type})
    with pytest.raises(InvalidArgument, match=message):
        await node.ask("update", f"auth/method/{path}", data)
