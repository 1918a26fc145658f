"""Signs a request to a node's AWS API with a session token, for the benchmarks and the chaos harness, which do not
depend on an AWS SDK."""

import hashlib
import hmac
from datetime import datetime

_ALGORITHM = "AWS4-HMAC-SHA256"


def sign_with_token(operation: str, body: bytes, token: str, now: datetime) -> dict[str, str]:
    """Return the headers of a `POST /` with Signature Version 4. The session token is also the signing secret."""
    headers = {
        "host": "localhost",
        "x-amz-date": f"{now:%Y%m%dT%H%M%SZ}",
        "x-amz-security-token": token,
        "x-amz-target": f"secretsmanager.{operation}",
    }
    names, scope = ";".join(headers), f"{now:%Y%m%d}/us-east-1/secretsmanager/aws4_request"
    lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
    request = f"POST\n/\n\n{lines}\n{names}\n{hashlib.sha256(body).hexdigest()}"
    text = f"{_ALGORITHM}\n{headers['x-amz-date']}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"
    signature = f"AWS4{token}".encode()
    for part in (*scope.split("/"), text):
        signature = hmac.digest(signature, part.encode(), "sha256")
    authorization = f"{_ALGORITHM} Credential=holdfast/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
    return {**headers, "authorization": authorization}
