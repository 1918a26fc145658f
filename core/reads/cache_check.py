"""`sys/capabilities-self` for a cache, which serves a secret to a token for as long as the response has "read"."""

import asyncio
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from holdfast.core.mounts.resolved_route import ResolvedRoute
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Call, CallKind
from holdfast.core.pipeline.contexts import run_handler
from holdfast.core.pipeline.inspector import Inspector
from holdfast.core.pipeline.intake import Intake
from holdfast.core.plugin.helpers.other_versions import OTHER_VERSIONS_MAX
from holdfast.core.policy.guard import NeedsAuthorization
from holdfast.core.policy.rules import Capability
from holdfast.core.reads.read_check import ReadCheck, ValueState
from holdfast.core.request import Consistency, Operation, Request, Response
from holdfast.core.tokens import ROOT_POLICY
from holdfast.proto.errors import Fatal, HoldfastError, InvalidArgument, NotFound, PermissionDenied, Unimplemented
from holdfast.storage.transaction import Transaction

CACHE_CHECK = "check of cached secrets"
"""The `Request.needs` of such a request. Its only parameter is `paths`, a list of strings that is not empty."""

CACHE_ADMISSION = "admission to a cache"
"""The `Request.needs` of a gateway's own question whether the check would pass for the parameter `path`."""

_PATHS_PER_QUERY = 256
"""The number of paths whose policies are evaluated in one transaction."""

_READS_MAX = 8
"""The number of paths that are checked before yielding to other tasks. Each can decrypt a secret of 1 MiB."""

_READ_OMITTED = (
    '"read" is omitted for a path on which the policies grant it, because reading the secret or one of its versions'
    " would fail or need an approval. This request has the form of Vault Proxy's access check: to get what the policies"
    " grant, send it with POST, or use `vault token capabilities`"
)


@dataclass(eq=False, repr=False)
class CacheCheck:
    """Asks `ReadCheck` about each KV path. Nothing is committed or passed to another node."""

    intake: Intake
    admission: Admission
    inspector: Inspector
    reads: ReadCheck

    async def serve(self, request: Request) -> Response:
        """Return the token's capabilities, without "read" wherever a cache must stop serving it."""
        call = self.intake.accept(replace(request, needs=""), kind=CallKind.STREAM)
        await self.intake.apply_rate_limit(call)
        await self.intake.catch_up(call)
        return await self.intake.audited(call, self._check_all(call))

    async def admit(self, request: Request) -> Response:
        """Answer CACHE_ADMISSION in `is_cacheable`. It is part of a read that was already counted and audited."""
        call = self.intake.accept(replace(request, needs=""), kind=CallKind.STREAM)
        await self.intake.catch_up(call)
        route = await self._resolve(request.namespace, request.data["path"])
        return Response(data={"is_cacheable": await self.intake.within_deadline(call, self._may_serve(call, route))})

    async def _check_all(self, call: Call) -> Response:
        paths = list(dict.fromkeys(call.request.data["paths"]))
        data: dict[str, Any] = {}
        warnings: tuple[str, ...] = ()
        omits_read = False
        for first in range(0, len(paths), _PATHS_PER_QUERY):
            part = paths[first : first + _PATHS_PER_QUERY]
            query = replace(call, request=replace(call.request, data={"paths": part}))
            granted = await self.intake.committer.current(query, self._query_capabilities)
            assert granted.data is not None
            call.network_rule_counted = True
            warnings = warnings or granted.warnings
            for index, path in enumerate(part):
                if index % _READS_MAX == 0:
                    await asyncio.sleep(0)
                data[path] = await self._confirm(call, path, granted.data[path])
                omits_read |= data[path] != granted.data[path]
        self.intake.gate()  # reads that failed because the node was sealed say nothing about the token
        if len(paths) == 1:
            data["capabilities"] = data[paths[0]]
        return Response(data=data, warnings=(*warnings, _READ_OMITTED) if omits_read else warnings)

    async def _query_capabilities(self, call: Call, txn: Transaction) -> Response:
        try:
            admitted = await self.admission.admit(call, txn)
        except NeedsAuthorization:
            raise PermissionDenied(
                "permission denied: a policy requires MFA or an approval for this path, which a cache cannot provide:"
                " remove that condition, or send the request with POST"
            ) from None
        call.trail.decided()
        return await run_handler(admitted)

    async def _confirm(self, call: Call, path: str, capabilities: list[str]) -> list[str]:
        """Return the capabilities that policies grant on a path, without "read" if the read fails."""
        is_root = ROOT_POLICY in capabilities
        if not (is_root or Capability.READ in capabilities):
            return capabilities
        route = await self._resolve(call.request.namespace, path.strip("/"))
        if route.engine != "kv" or await self._may_serve(call, route):
            return capabilities
        granted: set[str] = set(Capability if is_root else capabilities)
        return sorted(granted - {Capability.READ, Capability.DENY}) or [Capability.DENY]

    async def _resolve(self, namespace: str, path: str) -> ResolvedRoute:
        """Vault Proxy prefixes a path with its client's namespace, even "root", and may send its own beside it."""
        route = await self.inspector.resolve(namespace, path, Consistency.STALE)
        if route.engine:
            return route
        return await self.inspector.resolve("", path.removeprefix("root/"), Consistency.STALE)

    async def _may_serve(self, call: Call, route: ResolvedRoute) -> bool:
        request = replace(call.request, operation=Operation.READ, namespace=route.namespace, path=route.path, data={})
        try:
            read = self.intake.accept(request, call.deadline, CallKind.STREAM)
        except InvalidArgument:  # it may be another spelling of a secret's path
            return False
        read.network_rule_counted = True  # the report of network rules counts only real requests
        try:
            checked = await self.intake.committer.current(read, self.reads.check)
        except Fatal:
            raise
        except NotFound, Unimplemented:  # a path without a read has no restriction, unlike a secret without its key
            return read.route is None
        except HoldfastError, NeedsAuthorization:
            return False
        if checked.value not in (ValueState.READABLE, ValueState.MISSING):
            return False
        return await self._may_serve_versions(read, checked.other_versions)

    async def _may_serve_versions(self, current: Call, numbers: tuple[int, ...]) -> bool:
        """The proxy serves every version that it holds to each token that may read the current one."""
        if len(numbers) > OTHER_VERSIONS_MAX:
            return False
        for number in numbers:
            await asyncio.sleep(0)
            request = replace(current.request, data={"version": str(number)})
            read = self.intake.accept(request, current.deadline, CallKind.STREAM)
            read.network_rule_counted = True
            try:
                await self.intake.committer.current(read, self.reads.check)
            except Fatal:
                raise
            except HoldfastError, NeedsAuthorization:
                return False
        return True
