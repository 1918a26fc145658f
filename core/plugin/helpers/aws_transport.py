"""Sends botocore's requests through the outbound layer. Its own transport cannot limit the time of a response."""

import functools
import io
import os
import re
import ssl
from collections.abc import Callable
from pathlib import Path
from typing import Any

import urllib3

from holdfast.common import http
from holdfast.common.proxy import node_proxy
from holdfast.common.tls import client_context
from holdfast.core.outbound import http_calls

BYTES_MAX = 16 * 1024 * 1024

_ACCESS_KEY = re.compile(r"Credential=([^/]*)")


def send(session: Any, limits: http.Limits, before_send: Callable[[], object], request: Any, **event: Any) -> Any:
    """Handle botocore's event `before-send`. Returns its response class, and raises its errors."""
    from botocore import exceptions
    from botocore.awsrequest import AWSResponse
    from botocore.httpsession import get_cert_path

    headers = {name: value.decode() if isinstance(value, bytes) else value for name, value in request.headers.items()}
    bundle = session.get_config_variable("ca_bundle") or os.environ.get("REQUESTS_CA_BUNDLE")
    is_tls = request.url.lower().startswith("https:")
    try:
        response = http_calls.request(
            request.method,
            request.url,
            limits=limits,
            body=request.body.encode() if isinstance(request.body, str) else request.body,
            headers=headers,
            tls=_trust(bundle or get_cert_path(verify=True)) if is_tls else None,
            proxy=node_proxy() if is_tls else None,
            credentials="".join(_ACCESS_KEY.findall(headers.get("Authorization", ""))),
            is_repeatable=event["event_name"].rpartition(".")[2].startswith(("Describe", "Get", "List")),
            before_send=before_send,
        )
    except OSError as error:
        if isinstance(error, http.UntrustedCertificate) or not isinstance(error, http.HttpError):
            raise exceptions.SSLError(endpoint_url="", error=error) from error
        if error.was_sent:
            raise exceptions.HTTPClientError(error=error) from error
        raise exceptions.EndpointConnectionError(endpoint_url="", error=error) from error
    body = urllib3.HTTPResponse(io.BytesIO(response.body), preload_content=False)
    return AWSResponse(request.url, response.status, response.headers, body)


@functools.lru_cache(maxsize=4)
def _trust(bundle: str) -> ssl.SSLContext:
    return client_context(cadata=Path(bundle).read_text("ascii", "ignore"))
