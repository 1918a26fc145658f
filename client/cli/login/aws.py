"""`holdfast login -method=aws`: signs an STS GetCallerIdentity request, which the node sends to AWS."""

import base64
import json
from collections.abc import Mapping

from holdfast.client.local_errors import LocalError

KNOWN = (
    "role",
    "header_value",
    "region",
    "aws_access_key_id",
    "aws_secret_access_key",
    "aws_security_token",
)
REGION = "us-east-1"

_BODY = "Action=GetCallerIdentity&Version=2011-06-15"
_FORM = "application/x-www-form-urlencoded; charset=utf-8"


def signed_request(arguments: Mapping[str, str]) -> dict[str, str]:
    """Return the login parameters for arguments named in KNOWN; without access keys, the default AWS credential
    chain is used.
    """
    try:
        from botocore.auth import SigV4Auth
        from botocore.awsrequest import AWSRequest
        from botocore.credentials import Credentials
        from botocore.session import Session
    except ImportError:
        raise LocalError("the aws method requires boto3: pip install boto3.") from None
    key, secret = arguments.get("aws_access_key_id"), arguments.get("aws_secret_access_key")
    if bool(key) != bool(secret):
        raise LocalError(
            "aws_access_key_id and aws_secret_access_key must be given together.", field="aws_access_key_id"
        )
    credentials = Credentials(key, secret, arguments.get("aws_security_token")) if key else Session().get_credentials()
    if credentials is None:
        raise LocalError(
            "found no AWS credentials. Run `aws configure`, or pass aws_access_key_id= and aws_secret_access_key=."
        )
    region = arguments.get("region") or REGION
    host = "sts.amazonaws.com" if region == REGION else f"sts.{region}.amazonaws.com"
    headers = {"Host": host, "Content-Type": _FORM}
    if arguments.get("header_value"):
        headers["X-Vault-AWS-IAM-Server-ID"] = arguments["header_value"]
    request = AWSRequest("POST", f"https://{host}/", data=_BODY, headers=headers)
    SigV4Auth(credentials, "sts", region).add_auth(request)
    return {
        "role": arguments.get("role", ""),
        "iam_http_request_method": "POST",
        "iam_request_url": _encoded(f"https://{host}/"),
        "iam_request_body": _encoded(_BODY),
        "iam_request_headers": _encoded(json.dumps(dict(request.headers.items()))),
    }


def _encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
