"""AWS logins and renewals with a wildcard ask IAM for a role's path only once."""

import time

import pytest
from support.fakes.aws_cloud import aws_cloud
from support.node.core_node import CoreNode

from holdfast.auth.aws import AwsMethod
from holdfast.proto.errors import FailedPrecondition, Unauthenticated

pytestmark = pytest.mark.loopback_only


async def test_path_is_cached_until_the_role_is_recreated() -> None:
    node = await CoreNode(methods=[AwsMethod()]).bootstrap()
    node.time = time.time()  # botocore signs with the real time
    with aws_cloud() as aws:

        async def log_in() -> None:
            await node.auth("auth/aws/login", {"role": "web", **aws.login_request(aws.session_key("web"))}, token="")

        arn = aws.add_role("web", "/shop/").arn
        await node.ask("update", "sys/auth/aws", {"type": "aws"})
        await node.ask("update", "auth/aws/config/client", aws.config())
        await node.ask("update", "auth/aws/role/web", {"bound_iam_principal_arn": f"{arn}*"})
        await log_in()
        aws.failing["GetRole"] = "Throttling"
        await log_in()
        aws.failing.clear()
        aws.add_role("web", "/other/")
        with pytest.raises(Unauthenticated):
            await log_in()


async def test_renewal_looks_up_the_path_for_a_wildcard_that_was_added_later() -> None:
    node = await CoreNode(methods=[AwsMethod()]).bootstrap()
    node.time = time.time()
    with aws_cloud() as aws:
        roles = aws.add_role("shop-web", "/other/").arn.removesuffix("other/shop-web")

        async def bind(pattern: str) -> None:
            await node.ask("update", "auth/aws/role/web", {"bound_iam_principal_arn": roles + pattern})

        await node.ask("update", "sys/auth/aws", {"type": "aws"})
        await node.ask("update", "auth/aws/config/client", aws.config())
        await bind("*")
        login = {"role": "web", **aws.login_request(aws.session_key("shop-web"))}
        token = await node.token_by("auth/aws/login", login, token="")
        await bind("shop*")
        with pytest.raises(FailedPrecondition, match="log in again"):
            await node.auth("auth/token/renew-self", token=token)
        await bind("other/*")
        await node.auth("auth/token/renew-self", token=token)
