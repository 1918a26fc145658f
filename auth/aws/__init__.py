"""The `aws` auth method, for IAM principals and EC2 instances."""

from holdfast.auth.aws.engine import AwsMethod

__all__ = ["AwsMethod"]
