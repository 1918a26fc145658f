"""Per-node paths: `sys/metrics`, `sys/in-flight-req`, `sys/loggers` and `sys/config/state`."""

import logging
import sys
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import msgspec

from holdfast.cluster.runtime import Runtime
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import Operation, PathSpec, RawBody, Response, Text
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.plugin.internal.contract import ActionContext, node_operation
from holdfast.gateways.asgi import Receive, Scope, Send
from holdfast.proto.errors import InvalidArgument, NotFound
from holdfast.server.config import NodeConfig, default_ttl_s, longest_ttl_s
from holdfast.server.sys import sys_mount
from holdfast.server.sys.monitor import FollowWorkers, LogMonitor
from holdfast.server.telemetry.metrics import CONTENT_TYPE, Metrics
from holdfast.server.telemetry.summary import Summaries, round_gauges

_TRACE = logging.DEBUG - 5
"""Logs the same lines as DEBUG, but reads back as "trace"."""

_LEVELS = {
    "trace": _TRACE,
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "notice": logging.INFO,
    "warn": logging.WARNING,
    "warning": logging.WARNING,
    "err": logging.ERROR,
    "error": logging.ERROR,
}
"""Vault's log level names."""

_NAMES = {_LEVELS[name]: name for name in ("trace", "debug", "info", "warn", "error")}

_OURS = "holdfast"

_NO_LOGGER = "there is no such logger: see sys/loggers"

_VAULT_LOGGERS = {
    "audit": "holdfast.core.audit",
    "core": "holdfast.core",
    "expiration": "holdfast.core.leases",
    "identity": "holdfast.core.identity",
    "policy": "holdfast.core.policy",
    "token": "holdfast.core.tokens",
}
"""Vault's names for the loggers that have a counterpart."""


class _Level(Text):
    """A log level, in any letter case."""

    def read(self, value: Any, name: str) -> Any:
        return super().read(value.lower() if isinstance(value, str) else value, name)


class MetricsRenderer:
    """Renders a node's metrics in either format."""

    def __init__(self, metrics: Metrics, runtime: Runtime, *, integer_gauges: bool = False) -> None:
        self._metrics = metrics
        self._integer_gauges = integer_gauges
        self.summaries = Summaries(metrics, runtime)

    async def render(self, *, prometheus: bool, vault_api: bool) -> RawBody:
        """Return the current metrics. vault_api: JSON has the counts of the last interval instead of totals."""
        await self._metrics.refresh()
        if prometheus:
            return RawBody(content_type=CONTENT_TYPE, body=self._metrics.exposition())
        summary = self.summaries.last_interval() if vault_api else self.summaries.since_start()
        if self._integer_gauges:
            round_gauges(summary)
        return RawBody(content_type="application/json", body=msgspec.json.encode(summary))


class PublicMetrics:
    """Serves `sys/metrics` without a token. As in Vault, it bypasses the core, so a sealed node responds too."""

    def __init__(self, renderer: MetricsRenderer) -> None:
        self._renderer = renderer

    async def __call__(self, scope: Scope, _receive: Receive, send: Send) -> None:
        """Serve one scrape."""
        scrapes = dict(scope["headers"]).get(b"accept", b"").startswith(b"application/openmetrics-text")
        prometheus = scrapes or b"format=prometheus" in scope["query_string"].split(b"&")
        raw = await self._renderer.render(prometheus=prometheus, vault_api=True)
        headers = [(b"content-type", raw.content_type.encode()), (b"content-length", b"%d" % len(raw.body))]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        await send({"type": "http.response.body", "body": raw.body})


class ObservingPaths:
    """Serves the per-node observability paths.

    in_flight: returns the id, method, client address and age in seconds of each request in flight.
    """

    def __init__(
        self,
        config: NodeConfig,
        renderer: MetricsRenderer,
        runtime: Runtime,
        in_flight: Callable[[], Awaitable[Sequence[tuple[str, str, str, float]]]],
        follow_workers: FollowWorkers = lambda _: None,
    ) -> None:
        self._follow_workers = follow_workers
        self._in_flight = in_flight
        self._config = config
        self._renderer = renderer
        self._runtime = runtime

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mounts for a node's metrics, in-flight requests, loggers and configuration."""
        read, update, delete = Operation.READ, Operation.UPDATE, Operation.DELETE
        form = {
            "format": Text(
                "The response format: prometheus for the Prometheus text format, otherwise JSON.",
                choices=("prometheus", "json"),
            )
        }
        metrics = node_operation(self._read_metrics, "Read this node's metrics.", form, on_leader=False, alone=True)
        level = {
            "level": _Level("The log level: trace, debug, info, warn or error.", required=True, choices=tuple(_LEVELS))
        }
        every = {
            read: node_operation(self._read_loggers, "Read the log levels.", on_leader=False),
            update: node_operation(
                self._set_loggers, "Set the log level until the node restarts.", level, on_leader=False
            ),
            delete: node_operation(self._set_loggers, "Reset the log level to the configured one.", on_leader=False),
        }
        captures = {"name": "The logger's name, such as holdfast.core.audit, or Vault's name for it, such as audit."}
        calls = node_operation(self._read_calls, "Read the in-flight requests.", on_leader=False, alone=True)
        state = node_operation(self._read_config, "Read this node's configuration, without secrets.", on_leader=False)
        return [
            LogMonitor(self._config.node_id, _LEVELS, self._follow_workers).mount(),
            sys_mount("metrics", "Telemetry.", PathSpec("", {read: metrics}, "This node's metrics.")),
            sys_mount(
                "in-flight-req",
                "In-flight requests.",
                PathSpec("", {read: calls}, "This node's in-flight requests, without their paths.", sudo=True),
            ),
            sys_mount(
                "loggers",
                "This node's log levels.",
                PathSpec("", every, "All loggers of this node."),
                PathSpec("{name}", every, "One logger of this node, and its child loggers.", captures=captures),
            ),
            sys_mount(
                "config/state",
                "The node's configuration.",
                PathSpec("sanitized", {read: state}, "This node's configuration."),
            ),
        ]

    async def _read_metrics(self, ctx: ActionContext) -> Response:
        prometheus, vault_api = ctx.data["format"] == "prometheus", ctx.request.vault_api
        return Response(raw=await self._renderer.render(prometheus=prometheus, vault_api=vault_api))

    async def _read_calls(self, ctx: ActionContext) -> Response:
        now = self._runtime.wall_clock()
        return Response(
            data={
                call_id: {
                    "start_time": rfc3339_of(now - age_s),
                    "client_remote_address": address,
                    "request_method": method,
                }
                for call_id, method, address, age_s in await self._in_flight()
            }
        )

    async def _read_loggers(self, ctx: ActionContext) -> Response:
        vault_api = ctx.request.vault_api
        if name := ctx.fields.get("name"):
            if not (_exists(name) or vault_api):
                raise NotFound(_NO_LOGGER, details={"field": "name"})
            names = [name] if _exists(name) else []
        else:
            names = [*_names(), *(_VAULT_LOGGERS if vault_api else ())]
        return Response(data={name: _NAMES[_logger(name).getEffectiveLevel()] for name in names})

    async def _set_loggers(self, ctx: ActionContext) -> Response:
        """Set or reset the level of the named logger. Without a name, set the parent logger and reset its children."""
        level = _LEVELS[ctx.data["level"]] if "level" in ctx.data else logging.NOTSET
        if (name := ctx.fields.get("name")) is None:
            for name in _names():
                _logger(name).setLevel(level if name == _OURS else logging.NOTSET)
        elif _exists(name):
            _logger(name).setLevel(level)
        elif ctx.request.vault_api:
            raise InvalidArgument(_NO_LOGGER, field="name")
        else:
            raise NotFound(_NO_LOGGER, details={"field": "name"})
        return Response()

    async def _read_config(self, ctx: ActionContext) -> Response:
        config = self._config
        return Response(
            data={
                "api_addr": config.api.url,
                "cluster_addr": f"https://{config.cluster.advertise}",
                "cluster_name": config.cluster_name,
                "listeners": [{"type": "tcp", "config": {"address": config.api.bind}}],
                "log_format": config.log.format,
                "log_level": config.log.level,
                "default_lease_ttl": default_ttl_s(config),
                "max_lease_ttl": longest_ttl_s(config),
                "seals": [{"type": "shamir"}, *({"name": name} for name in config.seal.providers)],
                "storage": {"type": "raft", "cluster_addr": f"https://{config.cluster.advertise}"},
            }
        )


def _names() -> list[str]:
    """Return the names of Holdfast's loggers in use, including their common parent."""
    return sorted({_OURS, *(name for name in logging.root.manager.loggerDict if name.startswith(f"{_OURS}."))})


def _exists(name: str) -> bool:
    return name in _VAULT_LOGGERS or name in _names() or (name.startswith(f"{_OURS}.") and name in sys.modules)


def _logger(name: str) -> logging.Logger:
    return logging.getLogger(_VAULT_LOGGERS.get(name, name))
