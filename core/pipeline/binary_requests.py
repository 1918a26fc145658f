"""Runs a request on a binary plugin at most once, between its authorization and the commit of its result."""

import asyncio
import hashlib
from contextlib import ExitStack
from dataclasses import dataclass, field

import msgspec
import structlog

from holdfast.cluster.raft.consensus import Applied, Duplicate
from holdfast.common.tasks import shield
from holdfast.core.binary import translation
from holdfast.core.binary.backends import Backend, Backends
from holdfast.core.binary.location import Location
from holdfast.core.deadline import Deadline
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.pipeline.call import Admitted, Call, Evaluated, Write
from holdfast.core.pipeline.committer import Committer, Proposal
from holdfast.core.pipeline.effect_guard import EffectGuard, RoutedRequest
from holdfast.core.pipeline.filtered_lists import filter_response
from holdfast.core.pipeline.idempotency import CLIENT_BYTES, Recorder, fingerprint
from holdfast.core.pipeline.postprocess import Postprocessor
from holdfast.core.request import Response
from holdfast.proto.errors import Conflict, FailedPrecondition, Fatal, HoldfastError, OutcomeUnknown, Unavailable
from holdfast.proto.v1 import plugin_backend_pb2 as pb
from holdfast.storage.transaction import Transaction

_COMMIT_S = 10.0
_REPEATED = "an earlier attempt may have reached the plugin: check the result before sending a new request"

log = structlog.stdlib.get_logger(__name__)


@dataclass(eq=False, repr=False)
class BinaryRequests:
    """The stage that follows the write path for a plugin mount."""

    backends: Backends
    committer: Committer
    postprocessor: Postprocessor
    effects: EffectGuard
    _tasks: set[asyncio.Task[Response]] = field(default_factory=set)

    async def run(self, call: Call, admitted: Admitted) -> Response:
        """Run an authorized and audited request. It continues if its caller is cancelled, so that no lease is lost."""
        route = admitted.route
        assert route.mount is not None, "only a mount has a plugin"
        location = Location.of(admitted.context.scope, route.mount_path, route.mount)
        backend = await self.backends.get(location)
        if backend.paths != location.plugin.paths:
            raise Unavailable("the plugin has changed which paths need a token or sudo: retry the request")
        with ExitStack() as stack:
            stack.enter_context(backend.connection.held())
            await self._claim(call)
            hold = stack.pop_all()
        call.deadline.sent = call.reached_plugin = True
        task = asyncio.create_task(self._run(call, admitted, backend, location))
        self._tasks.add(task)
        task.add_done_callback(self._finished)
        task.add_done_callback(lambda _: hold.close())
        return await shield(task)

    def _finished(self, task: asyncio.Task[Response]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and isinstance(error := task.exception(), Fatal):
            self.committer.runtime.on_fatal(error)

    async def _claim(self, call: Call) -> None:
        """Record that the request has begun. Raises OutcomeUnknown if another attempt may have."""
        request_id = call.request.request_id
        if request_id is None or (call.own_id and not request_id.age_ms):
            return  # a node does not retry its own request once it has reached a plugin
        client = hashlib.sha256(b"plugin" + request_id.client).digest()[:CLIENT_BYTES]
        claim_id = msgspec.structs.replace(request_id, client=client)
        for attempt in range(self.committer.limits.attempts_max):
            record = await Recorder(self.committer.gate(), claim_id, fingerprint(call.request)).record(Response())
            proposal = Proposal(self.committer.transaction().batch(record))
            outcome = await self.committer.order(proposal, call.deadline.remaining_s())
            if isinstance(outcome, Applied):
                return
            if isinstance(outcome, Duplicate):
                raise OutcomeUnknown(_REPEATED)
            await self.committer.pause(call, attempt)
        raise Conflict("the request kept conflicting with key rotations: retry the request")

    async def _run(self, call: Call, admitted: Admitted, backend: Backend, location: Location) -> Response:
        context = admitted.context
        if admitted.is_filtered:  # a page with only hidden entries would look like the end of the list
            data = {name: value for name, value in context.data.items() if name != "limit"}
            context = msgspec.structs.replace(context, data=data)
        request = location.client_request(
            context,
            id=call.request.id,
            unauthenticated=admitted.is_public,
            headers=location.headers(admitted.target.call.request),
        )
        reply = await backend.handle(request)
        try:
            response = translation.response_of(
                reply, location.mount, admitted.context.operation, is_public=admitted.is_public
            )
            if admitted.is_filtered:
                response = await self._filter(admitted, response)
            wrap_ttl_s = -(-reply.response.wrapping.number // translation.SECOND)
            return await self._commit(call, admitted, response, wrap_ttl_s)
        except Fatal:
            raise
        except HoldfastError as error:
            if reply.response.HasField("secret"):
                await _revoke(backend, location, request.path, reply.response)
            if isinstance(error, Unavailable):  # which would make the dispatcher send the request again
                raise OutcomeUnknown(
                    f"the plugin ran the request, but its result was not stored ({error.reason}): check the result"
                ) from None
            raise

    async def _filter(self, admitted: Admitted, response: Response) -> Response:
        """Remove the hidden entries of a list, under the current policies. The admitting transaction has ended."""

        async def apply(call: Call, txn: Transaction) -> Response:
            target = msgspec.structs.replace(admitted.target, txn=txn)
            routed = RoutedRequest(call.request, target, admitted.route, admitted.token)
            shows = await self.effects.evaluate_list_filter(routed, admitted.route.path)
            return response if shows is None else await filter_response(response, shows)

        return await self.committer.current(admitted.target.call, apply)

    async def _commit(self, call: Call, admitted: Admitted, response: Response, wrap_ttl_s: int) -> Response:
        """Store the response's lease, token or wrapping token. wrap_ttl_s: the plugin's own request for wrapping."""
        request = call.request
        if wrap_ttl_s > 0:
            request = msgspec.structs.replace(request, wrap_ttl_s=min(wrap_ttl_s, request.wrap_ttl_s or wrap_ttl_s))
        is_recorded = request.request_id is not None and not call.own_id
        if not (response.lease or response.login or request.wrap_ttl_s or is_recorded):
            return response
        write = Write(Call(request, Deadline(_COMMIT_S), call.trail, own_id=call.own_id))

        async def finish(_: Call, txn: Transaction) -> Evaluated:
            table = await find_mount_table(txn, admitted.context.scope)
            if table is None or admitted.context.mount_uuid not in table.by_uuid:
                raise FailedPrecondition("the mount was disabled during the request")
            current = msgspec.structs.replace(
                admitted,
                target=msgspec.structs.replace(admitted.target, txn=txn),
                context=msgspec.structs.replace(admitted.context, now=self.committer.runtime.now()),
            )
            txn.check_listings()
            return await self.postprocessor.finish(write, current, response, without_primary=False)

        try:
            return (await self.committer.commit(write.call, finish)).response
        finally:
            self.postprocessor.ended(write)


async def _revoke(backend: Backend, location: Location, path: str, response: pb.BackendResponse) -> None:
    """Revoke a secret that the client will not receive."""
    try:
        request = location.request("revoke", path, secret=response.secret, data_json=response.data_json)
        translation.data_of(await backend.handle(request))
    except HoldfastError as error:
        log.error("plugin_secret_not_revoked", plugin=location.plugin.name, problem=error.reason)
