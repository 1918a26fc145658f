"""The request slots of a process. Requests from clients, workers and other nodes share them fairly."""

import msgspec

from holdfast.core import request_data
from holdfast.core.fairness.queue import Tenant
from holdfast.core.fairness.share import FairShare
from holdfast.core.pipeline import idempotency
from holdfast.core.pipeline.call import Limits
from holdfast.core.pipeline.inspector import Inspector
from holdfast.core.request import Request

WAITING_DATA_BYTES_MAX = 128 * 1024
"""A request with more data is rejected instead of waiting, which bounds the memory of the queue."""


class RequestSlots:
    """Finds a request's tenant and takes one of its slots."""

    def __init__(self, inspector: Inspector, limits: Limits) -> None:
        self._inspector = inspector
        self.share = FairShare("requests", capacity=limits.slots, waiting_max=limits.slot_waiters_max)

    async def acquire(self, request: Request) -> tuple[Tenant, Request]:
        """Return the tenant to release, and the request with its remaining timeout. Raises Overloaded."""
        tenant = await self._inspector.tenant(request.namespace, request.path, request.token, request.remote_address)
        if self.share.try_acquire(tenant):
            return tenant, request
        request_data.check(request)
        if request.data and len(request_data.canonical_json(request)) > WAITING_DATA_BYTES_MAX:
            self.share.reject()
        deadline = idempotency.start_deadline(request.request_id, request.timeout_s)
        await self.share.acquire(tenant, deadline.at)
        try:
            return tenant, msgspec.structs.replace(request, timeout_s=deadline.remaining_s())
        except BaseException:
            self.share.release(tenant)
            raise
