"""The mock of IAM and STS, with what moto lacks: delays, throttling, pages and expiry. It serves Holdfast and Vault.

Each behavior names its source. "The model" is the service's description in botocore. The lengths of delays and the
frequency of failures are each test's assumptions. It checks a request's access key, but only moto verifies signatures.
"""

from support.fakes.aws_cloud.server import AwsCloud, aws_cloud
from support.fakes.aws_cloud.state import ACCOUNT, ENGINE_USER

__all__ = ["ACCOUNT", "ENGINE_USER", "AwsCloud", "aws_cloud"]
