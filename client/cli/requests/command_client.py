"""The CLI's clients: they name denied requests, wait for approval, print requests, and wrap responses."""

import enum
import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, cast

from holdfast.client.calls import logical
from holdfast.client.calls.call import Call
from holdfast.client.calls.kv_by_path import result_of
from holdfast.client.cli.output.errors import RequestDenied, is_denied_by_policies
from holdfast.client.cli.output.responses import RequestShown, ResponseWrapped
from holdfast.client.cli.requests.api_requests import ApiRequest
from holdfast.client.cli.requests.translation import call_of, request_of
from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import ApprovalRequired, LocalError
from holdfast.client.results import LogicalResponse
from holdfast.client.sync import Client
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, PermissionDenied


class Output(enum.Enum):
    """The form in which a request is printed instead of being sent: a curl command or a policy."""

    CURL = "curl"
    POLICY = "policy"


class QuietClient(Client):
    """Sends every request, and raises RequestDenied for one that the token's policies do not allow."""

    approval_reason = ""
    """What to tell the approvers of a request that is held."""
    announce_wait: Callable[[ApprovalRequired], None] | None = None
    """If it is set, a held call reports here, waits for approval, and then returns as if it had not been held."""

    def _execute[T](self, call: Call[T]) -> T:
        try:
            return self._execute_or_file(call)
        except ApprovalRequired as held:
            if self.approval_reason and held.is_new:
                self._explain(held)
            if self.announce_wait is None:
                raise
            self.announce_wait(held)
            request_id = held.id
        return result_of(call, self.approvals.complete(request_id, wait_s=math.inf))

    def _execute_or_file[T](self, call: Call[T]) -> T:
        try:
            return super()._execute(call)
        except FailedPrecondition as error:
            if error.details.get("ask") != "by path" or "KvService" in call.method:
                raise
        return cast("T", super()._execute(call_of(request_of(call))))

    def _explain(self, held: ApprovalRequired) -> None:
        try:
            self.approvals.explain(held.id, self.approval_reason)
        except InvalidArgument:
            self.approvals.withdraw(held.id)
            raise

    @contextmanager
    def _intercept(self, call: Call[Any]) -> Iterator[None]:
        """Add a call's path and capabilities to its denial. They are the caller's own, so they reveal nothing."""
        try:
            yield
        except PermissionDenied as error:
            if not is_denied_by_policies(error):
                raise
            try:
                request = request_of(call)
            except LocalError:
                raise error from None
            denial = RequestDenied(error.message, field=error.field, details=error.details)
            denial.access = request.describe_access()
            raise denial from None


class CommandClient(QuietClient):
    """The CLI's client for commands that may print their request or wrap their response.

    Raises RequestShown for a request that is printed instead of sent, and ResponseWrapped for a wrapped response.
    """

    def __init__(
        self,
        config: ClientConfig,
        output: Output | None,
        caution: Callable[[str], None],
        *,
        names_address: bool = False,
    ) -> None:
        """Create the client. `caution` is called with each warning in a response. `names_address` is for `as_curl`."""
        super().__init__(config)
        self._output = output
        self._caution = caution
        self._config = config
        self._names_address = names_address

    @contextmanager
    def _intercept(self, call: Call[Any]) -> Iterator[None]:
        """Raise RequestShown if calls are printed instead of sent."""
        if self._output is Output.CURL:
            raise RequestShown(request_of(call).as_curl(self._config, names_address=self._names_address))
        if self._output is Output.POLICY:
            request = request_of(call)
            raise RequestShown(request.as_policy(sudo=self._takes_sudo(request)))
        with super()._intercept(call):
            yield

    def _execute[T](self, call: Call[T]) -> T:
        if self._output is None and self._config.wrap_ttl_s and "KvService" in call.method:
            # Only LogicalService responses can be wrapped. An empty response has nothing to wrap.
            self._execute(call_of(request_of(call)))
            return cast("T", None)
        response: Any = super()._execute(call)
        if isinstance(response, LogicalResponse):
            if not request_of(call).path.startswith("sys/internal/"):  # the CLI's own lookups
                for warning in response.warnings:
                    self._caution(warning)
            if response.wrap_info is not None:
                raise ResponseWrapped(response)
        return cast("T", response)

    def _takes_sudo(self, request: ApiRequest) -> bool:
        """Return whether the path requires sudo. The cluster knows it for other mount paths, and for plugins."""
        if request.is_privileged:
            return True
        call = logical.read(f"sys/internal/help/{request.path.strip('/')}", None, stale=False)
        try:
            help_data = self._run(call, self._state.begin(call, self._clock())).data or {}  # not intercepted
        except HoldfastError:
            return False
        operations = ("create", "update") if request.operation == "write" else (request.operation,)
        declared = [
            spec["operations"].get(operation) or {} for spec in help_data.get("paths", ()) for operation in operations
        ]
        return any("sudo" in operation.get("capabilities", ()) for operation in declared)
