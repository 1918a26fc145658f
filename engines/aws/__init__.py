"""The AWS secrets engine: dynamic IAM users, STS credentials and static roles with rotated access keys."""

from holdfast.engines.aws.engine import AwsEngine

__all__ = ["AwsEngine"]
