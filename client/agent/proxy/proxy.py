"""The proxy's request handling: adds the auto-auth token, caches leases, and forwards to the cluster."""

import json
import logging
import threading
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any
from urllib.parse import parse_qsl

from holdfast.client.agent.health import Health
from holdfast.client.agent.proxy.browsers import explain_web_page
from holdfast.client.agent.proxy.lease_cache import CachedResponse, LeaseCache
from holdfast.client.agent.proxy.messages import ProxyResponse, Request, Unreachable, header
from holdfast.client.agent.proxy.metrics import Metrics
from holdfast.client.agent.proxy.nodes import Nodes
from holdfast.client.agent.proxy.server import Listener, rejection
from holdfast.client.agent.proxy.settings import AutoAuthTokenMode, ListenerSettings, ProxySettings, is_loopback
from holdfast.client.config import ClientConfig
from holdfast.common.clock import elapsed_s

log = logging.getLogger("holdfast.agent")


class Proxy:
    """The API proxy. Raises LocalError if it cannot listen.

    own: returns the agent's token, or "" while it has none.
    ended: called when a node reports that this token is invalid.
    quits: called when a client requests that the agent exit.
    verify: whether the nodes' certificates are verified.
    cache_changed: called when `cache` may have changed.
    """

    def __init__(
        self,
        settings: ProxySettings,
        config: ClientConfig,
        *,
        own: Callable[[], str],
        ended: Callable[[], None],
        quits: Callable[[], None],
        verify: bool = True,
        cache_changed: Callable[[], None] = lambda: None,
    ) -> None:
        self._settings = settings
        self._agents = own
        self._own = own if settings.token_mode is not AutoAuthTokenMode.NEVER else str
        self._ended = ended
        self._quits = quits
        self._namespace = config.namespace if settings.prepends else ""
        self._nodes = Nodes(config, verify=verify)
        self.cache = LeaseCache(self._nodes.send, self._own, elapsed_s, cache_changed) if settings.keeps else None
        self.metrics = Metrics()
        self.health = Health()
        self._listeners: list[Listener] = []
        try:
            for at in settings.listeners:
                self._listeners.append(Listener(at, self.serve))
                log.info("listening on %s", at)
                if settings.token_mode is not AutoAuthTokenMode.NEVER and _is_open(at):
                    log.warning(
                        "anyone who can reach %s can use the agent's token: set tls_client_ca_file and"
                        " tls_require_and_verify_client_cert, or listen on 127.0.0.1",
                        at,
                    )
        except BaseException:
            self.close()
            raise

    def serve(self, request: Request, at: ListenerSettings) -> ProxyResponse:
        """Handle a request from a listener. Raises Unreachable."""
        own_path = request.path.replace("/proxy/", "/agent/", 1)  # Vault Proxy has the same endpoints
        if own_path == "/agent/v1/metrics":
            return self._serve_metrics(request, at)
        if own_path == "/agent/v1/health" and at.reports_health:
            return self._serve_health(request)
        if at.metrics_only:
            return _NOT_FOUND
        acts_as_agent = own_path.startswith("/agent/") or self._settings.token_mode is not AutoAuthTokenMode.NEVER
        if acts_as_agent and (why := explain_web_page(request, at)):
            return rejection(403, why)
        if own_path == "/agent/v1/cache-clear":
            return self._clear(request)
        if own_path == "/agent/v1/quit":
            return self._quit(request, at)
        if at.needs_header and [value for name, value in request.headers if name.lower() == "x-vault-request"] != [
            "true"
        ]:
            return rejection(412, 'missing "X-Vault-Request" header')
        if any(
            name.lower() == "content-type" and value.startswith("application/grpc") for name, value in request.headers
        ):
            return rejection(421, "the agent does not proxy gRPC: connect to a node")  # it would bypass the token rules
        return self._forward(self._with_token(self._prefix_namespace(request)))

    def reload(self) -> None:
        """Reload the listeners' certificates. Raises LocalError."""
        for listener in self._listeners:
            listener.reload()

    def reconnect(self, config: ClientConfig) -> None:
        """Connect to the nodes with these TLS files from now on. Raises LocalError."""
        self._nodes.reconnect(config)

    def close(self) -> None:
        """Stop listening and drop the cache. Cached leases stay valid in the cluster until they expire."""
        closing = [threading.Thread(target=listener.close) for listener in self._listeners]
        for thread in closing:
            thread.start()
        for thread in closing:
            thread.join()  # in parallel, because each takes a moment
        if self.cache is not None:
            self.cache.close()
        self._nodes.close()

    # --- forwarded requests

    def _prefix_namespace(self, request: Request) -> Request:
        """Prefix the request's namespace with the agent's."""
        if not self._namespace:
            return request
        namespace = f"{self._namespace}/{request.namespace}".rstrip("/")
        others = tuple(pair for pair in request.headers if pair[0].lower() != "x-vault-namespace")
        return replace(request, headers=(*others, ("X-Vault-Namespace", namespace)))

    def _with_token(self, request: Request) -> Request:
        token_mode = self._settings.token_mode
        brings = request.token or header(request.headers, "authorization").lower().startswith("bearer ")
        if token_mode is AutoAuthTokenMode.ALWAYS:
            others = tuple(pair for pair in request.headers if pair[0].lower() != "authorization")
            return replace(request, headers=others, token=self._own())
        return (
            replace(request, token=self._own()) if token_mode is AutoAuthTokenMode.MISSING and not brings else request
        )

    def _forward(self, request: Request) -> ProxyResponse:
        try:
            result = CachedResponse(self._nodes.send(request)) if self.cache is None else self.cache.ask(request)
        except Unreachable:
            self.metrics.count("proxy.error")
            raise
        response = result.response
        if response.status >= 400:
            self.metrics.count("proxy.client_error")
            if (
                response.status == 403
                and request.token
                and request.token == self._own()
                and _is_invalid_token(response)
            ):
                self._ended()
            return response
        self.metrics.count("proxy.success")
        response = self._redact_agent_token(response)
        if result.age_s is None:
            self.metrics.count("cache.miss")
            return response.with_headers(("X-Cache", "MISS"))
        self.metrics.count("cache.hit")
        return response.with_headers(("X-Cache", "HIT"), ("Age", f"{result.age_s:.0f}"))

    def _redact_agent_token(self, response: ProxyResponse) -> ProxyResponse:
        """Remove the agent's token and accessor from a lookup or renewal response. Clients must not see them.

        The content identifies such a response, because its path has many spellings.
        """
        token = self._own()
        if not token or not isinstance(response.body, bytes) or token.encode() not in response.body:
            return response
        body = _object(response.body)
        data, auth = body.get("data"), body.get("auth")
        if isinstance(data, dict) and data.get("id") == token:
            body["data"] = {key: value for key, value in data.items() if key not in ("id", "accessor")}
        elif isinstance(auth, dict) and auth.get("client_token") == token:
            body["auth"] = {**auth, "client_token": "", "accessor": ""}
        else:
            return response
        return replace(response, body=json.dumps(body).encode() + b"\n")

    # --- the agent's own endpoints

    def _serve_health(self, request: Request) -> ProxyResponse:
        if request.method not in ("GET", "HEAD"):
            return rejection(405)
        health = self.health
        return ProxyResponse(200 if health.is_current else 503, _JSON, health.as_json())

    def _serve_metrics(self, request: Request, at: ListenerSettings) -> ProxyResponse:
        if request.method != "GET":
            return rejection(405)
        form = dict(parse_qsl(request.target.partition("?")[2])).get("format", "")
        scrapes = header(request.headers, "accept").startswith(("application/openmetrics", "text/plain"))
        logged_in = bool(self._agents())
        gauges = self.health.gauges() if at.reports_health else []
        if form == "prometheus" or (not form and scrapes):
            kind = "text/plain; version=0.0.4; charset=utf-8"
            return ProxyResponse(
                200, (("Content-Type", kind),), self.metrics.as_text(authenticated=logged_in, gauges=gauges)
            )
        if form:
            return rejection(400, 'format must be "prometheus", or omitted for JSON')
        return ProxyResponse(
            200, _JSON, self.metrics.as_json(datetime.now(UTC), authenticated=logged_in, gauges=gauges)
        )

    def _clear(self, request: Request) -> ProxyResponse:
        """Handle a request to clear the lease cache: entirely, or by request path, token, token accessor or lease."""
        if self.cache is None or request.method not in ("POST", "PUT"):
            return ProxyResponse(200)
        body = _object(request.body)  # an invalid body yields no type
        kind, value = str(body.get("type", "")), str(body.get("value", ""))
        if kind == "all":
            self.cache.evict_all()
        elif kind not in _CLEARED:
            return rejection(400, f"type must be all, {', '.join(_CLEARED)}")
        elif not value:
            return rejection(500, f"value is required: the {kind} whose cache entries to evict")
        elif kind == "request_path":
            self.cache.evict(path=value, namespace=str(body.get("namespace", "")).strip("/").removesuffix("root"))
        else:
            self.cache.evict(**{_CLEARED[kind]: value})
        return ProxyResponse(200)

    def _quit(self, request: Request, at: ListenerSettings) -> ProxyResponse:
        if not at.quits:
            return ProxyResponse(404)
        if request.method != "POST":
            return ProxyResponse(405)
        return ProxyResponse(200, after_send=self._quits)


_CLEARED = {"request_path": "path", "token": "token", "token_accessor": "accessor", "lease": "lease_id"}
_JSON = (("Content-Type", "application/json"),)
_NOT_FOUND = ProxyResponse(404, (("Content-Type", "text/plain; charset=utf-8"),), b"404 page not found\n")


def _is_open(at: ListenerSettings) -> bool:
    """Return whether other machines can use the listener without a client certificate."""
    verifies = at.tls is not None and bool(at.tls.client_ca_file)
    return not (at.path or at.metrics_only or verifies or is_loopback(at.host))


def _is_invalid_token(response: ProxyResponse) -> bool:
    """Return whether the response contains Vault's "invalid token" error."""
    return isinstance(response.body, bytes) and b"invalid token" in response.body


def _object(body: bytes) -> dict[str, Any]:
    try:
        parsed = json.loads(body or b"{}")
    except ValueError, RecursionError:
        parsed = None
    return parsed if isinstance(parsed, dict) else {}
