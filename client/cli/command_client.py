"""The CLI's client, which implements `-output-curl-string`, `-output-policy` and `-wrap-ttl`."""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import Any, TypeVar, cast

from holdfast.client.calls import logical
from holdfast.client.calls.call import Call
from holdfast.client.cli.api_requests import ApiRequest, request_of
from holdfast.client.cli.responses import RequestShown, ResponseWrapped
from holdfast.client.config import ClientConfig
from holdfast.client.results import LogicalResponse
from holdfast.client.sync import Client
from holdfast.proto.errors import FailedPrecondition, HoldfastError

T = TypeVar("T")


class Output(enum.Enum):
    """The form in which a request is printed instead of being sent: a curl command or a policy."""

    CURL = "curl"
    POLICY = "policy"


class CommandClient(Client):
    """The CLI's client for commands that may print their request or wrap their response.

    Raises RequestShown for a request that is printed instead of sent, and ResponseWrapped for a wrapped response.
    """

    def __init__(self, config: ClientConfig, output: Output | None, caution: Callable[[str], None]) -> None:
        """Create the client. `caution` is called with each warning in a response."""
        super().__init__(config)
        self._output = output
        self._caution = caution
        self._config = config

    def _execute(self, call: Call[T]) -> T:
        if self._output is Output.CURL:
            raise RequestShown(request_of(call).as_curl(self._config))
        if self._output is Output.POLICY:
            request = request_of(call)
            raise RequestShown(request.as_policy(sudo=self._takes_sudo(request)))
        if self._config.wrap_ttl_s and "KvService" in call.method:
            # Only LogicalService responses can be wrapped. An empty response has nothing to wrap.
            self._execute(request_of(call).as_call())
            return cast("T", None)
        try:
            response: Any = super()._execute(call)
        except FailedPrecondition as error:
            if error.details.get("ask") != "by path":
                raise
            response = super()._execute(request_of(call).as_call())  # the request needs approval
        if isinstance(response, LogicalResponse):
            if not request_of(call).path.startswith("sys/internal/"):  # the CLI's own lookups
                for warning in response.warnings:
                    self._caution(warning)
            if response.wrap_info is not None:
                raise ResponseWrapped(response)
        return cast("T", response)

    def _takes_sudo(self, request: ApiRequest) -> bool:
        """Return whether the path requires sudo, or False if the cluster cannot be queried."""
        call = logical.read(f"sys/internal/help/{request.path.strip('/')}", None, stale=False)
        try:
            help_data = super()._execute(call).data or {}
        except HoldfastError:
            return False
        operations = ("create", "update") if request.operation == "write" else (request.operation,)
        declared = [
            spec["operations"].get(operation) or {} for spec in help_data.get("paths", ()) for operation in operations
        ]
        return any("sudo" in operation.get("capabilities", ()) for operation in declared)
