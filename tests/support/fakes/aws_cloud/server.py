"""Authenticates, validates, impairs and dispatches the requests to the mock of AWS."""

import json
import re
from base64 import b64encode
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from html import escape
from typing import Any
from urllib.parse import parse_qsl

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from support.fakes.aws_cloud import iam, sts
from support.fakes.aws_cloud.model import InvalidRequest, parse_call
from support.fakes.aws_cloud.state import ENGINE_USER, AwsError, State, secret_of
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server

_STATUSES = {
    "AccessDenied": 403, "ExpiredToken": 403, "InvalidClientTokenId": 403, "NoSuchEntity": 404, "DeleteConflict": 409,
    "EntityAlreadyExists": 409, "LimitExceeded": 409, "ServiceFailure": 500, "ServiceUnavailable": 503,
}  # fmt: skip
"""Sources: the model, and the page "Common Errors". The others have 400, even Throttling (aws-sdk-go-v2#2481)."""


@dataclass(kw_only=True)
class AwsCloud(State):
    """Serves IAM and STS at one URL."""

    url: str = ""
    outage: bool = False
    errors: defaultdict[str, list[str]] = field(default_factory=lambda: defaultdict(list))
    """The error codes of each action's next calls."""
    failing: dict[str, str] = field(default_factory=dict)
    """The error code of all calls of an action."""
    lost_responses: Counter[str] = field(default_factory=Counter)
    """How many of an action's next calls take effect, and then fail. Source: the model, ServiceFailureException."""
    calls: defaultdict[str, list[dict[str, Any]]] = field(default_factory=lambda: defaultdict(list))
    """The parameters of the calls that took effect, with the `key_id` and `region` of their signatures."""
    violations: list[str] = field(default_factory=list)
    """The requests that the API models do not allow, or that the mock does not implement."""

    def config(self, user: str = ENGINE_USER) -> dict[str, str]:
        """Return the engine's `config/root` or the auth method's `config/client`, with a user's latest key."""
        key_id = self.users[user].attachments["keys"][-1]
        endpoints = {"iam_endpoint": self.url, "sts_endpoint": self.url, "sts_region": "us-east-1"}
        return {"access_key": key_id, "secret_key": secret_of(key_id), **endpoints}

    def login_request(self, key_id: str) -> dict[str, str]:
        """Return the parameters of a login with an access key, without the role."""
        url = "https://sts.amazonaws.com/"
        body = "Action=GetCallerIdentity&Version=2011-06-15"
        request = AWSRequest("POST", url, {"Content-Type": "application/x-www-form-urlencoded"}, body)
        SigV4Auth(Credentials(key_id, secret_of(key_id)), "sts", "us-east-1").add_auth(request)
        return {
            "iam_http_request_method": "POST",
            "iam_request_url": b64encode(url.encode()).decode(),
            "iam_request_body": b64encode(body.encode()).decode(),
            "iam_request_headers": b64encode(json.dumps(dict(request.headers)).encode()).decode(),
        }

    def serve(self, request: ReceivedRequest) -> tuple[int, bytes]:
        """Handle an HTTP request."""
        form = dict(parse_qsl(request.body.decode(), keep_blank_values=True))
        try:
            with self.lock:
                return 200, self._dispatch(form, request.headers.get("Authorization", "")).encode()
        except InvalidRequest as error:
            self.violations.append(f"{form.get('Action')}: {error}")
            return _error_response("ValidationError", str(error))
        except AwsError as error:
            return _error_response(error.code, str(error))

    def _dispatch(self, form: dict[str, str], authorization: str) -> str:
        operation, parameters = parse_call(form)
        action = operation.name
        service = operation.service_model.service_name
        scope = re.search(rf"Credential=(?P<key_id>\w+)/\d+/(?P<region>[\w-]+)/{service}/", authorization)
        if scope is None:
            raise InvalidRequest(f"the request is not signed for {service}")
        if self.outage:
            raise AwsError("ServiceUnavailable")
        caller = self.authenticate(scope["key_id"])
        if code := self.errors[action].pop(0) if self.errors[action] else self.failing.get(action):
            raise AwsError(code)
        result = (iam if service == "iam" else sts).perform(self, caller, action, parameters)
        self.calls[action].append(parameters | scope.groupdict())
        if self.lost_responses[action]:
            self.lost_responses[action] -= 1
            raise AwsError("ServiceFailure")
        content = _encode({f"{action}Result": result, "ResponseMetadata": {"RequestId": "1"}})
        return f'<{action}Response xmlns="{operation.metadata["xmlNamespace"]}">{content}</{action}Response>'


def _error_response(code: str, message: str) -> tuple[int, bytes]:
    return _STATUSES.get(code, 400), _encode({"ErrorResponse": {"Error": {"Code": code, "Message": message}}}).encode()


def _encode(value: Any) -> str:
    """Return the XML of the query protocol. Source: QueryParser in botocore."""
    if isinstance(value, str):
        return escape(value)
    elements = value.items() if isinstance(value, dict) else (("member", item) for item in value)
    return "".join(f"<{tag}>{_encode(content)}</{tag}>" for tag, content in elements)


@contextmanager
def aws_cloud(port: int = 0) -> Iterator[AwsCloud]:
    """Run a server that has the engine's user and its first key. Fails after an invalid request."""
    cloud = AwsCloud()
    cloud.add_user(ENGINE_USER)
    cloud.keys[cloud.add_key(ENGINE_USER)].created_at = 1_600_000_000
    with stub_http_server(cloud.serve, "text/xml", clock=lambda: cloud.clock(), port=port) as cloud.url:
        yield cloud
    assert not cloud.violations, cloud.violations
