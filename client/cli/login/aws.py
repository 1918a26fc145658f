"""`holdfast login -method=aws`: a request to AWS that says who somebody is, signed here and sent by the node."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping

from holdfast.client.local_errors import LocalError

KNOWN = (
    "role", "header_value", "region", "aws_access_key_id", "aws_secret_access_key", "aws_security_token",
)  # fmt: skip
REGION = "us-east-1"

_BODY = "Action=GetCallerIdentity&Version=2011-06-15"
_FORM = "application/x-www-form-urlencoded; charset=utf-8"


def signed_request(given: Mapping[str, str]) -> dict[str, str]:
    """The members of a login. given: see KNOWN; without keys in it, they are looked for as AWS's own command does."""
    try:
        from botocore.auth import SigV4Auth
        from botocore.awsrequest import AWSRequest
        from botocore.credentials import Credentials
        from botocore.session import Session
    except ImportError:
        raise LocalError("this method needs a library: pip install boto3.") from None
    key, secret = given.get("aws_access_key_id"), given.get("aws_secret_access_key")
    if bool(key) != bool(secret):
        raise LocalError("aws_access_key_id goes with aws_secret_access_key.", field="aws_access_key_id")
    found = Credentials(key, secret, given.get("aws_security_token")) if key else Session().get_credentials()
    if found is None:
        raise LocalError("there are no AWS credentials: see `aws configure`, or give aws_access_key_id=.")
    region = given.get("region") or REGION
    host = "sts.amazonaws.com" if region == REGION else f"sts.{region}.amazonaws.com"
    headers = {"Host": host, "Content-Type": _FORM}
    if given.get("header_value"):
        headers["X-Vault-AWS-IAM-Server-ID"] = given["header_value"]
    request = AWSRequest("POST", f"https://{host}/", data=_BODY, headers=headers)
    SigV4Auth(found, "sts", region).add_auth(request)
    return {
        "role": given.get("role", ""),
        "iam_http_request_method": "POST",
        "iam_request_url": _encoded(f"https://{host}/"),
        "iam_request_body": _encoded(_BODY),
        "iam_request_headers": _encoded(json.dumps(dict(request.headers.items()))),
    }


def _encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
