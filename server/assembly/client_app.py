"""Assembles the gateways behind the client ports, in the same way for the main process and for each worker."""

from collections.abc import Awaitable, Callable
from functools import partial

from holdfast.cluster.runtime import Runtime
from holdfast.core.pipeline.inspector import Inspector
from holdfast.core.request import Request, Response
from holdfast.core.tokens.access_keys import Signer
from holdfast.gateways.asgi import App
from holdfast.gateways.aws.gateway import AwsGateway, token_of_access_key
from holdfast.gateways.azure.gateway import AzureGateway
from holdfast.gateways.common.interceptor import Interceptor
from holdfast.gateways.common.limits import REQUESTS_IN_FLIGHT_MAX
from holdfast.gateways.common.shedding import Credentials, LoadShedder
from holdfast.gateways.common.snapshots import SnapshotStreams
from holdfast.gateways.common.usage import Usage
from holdfast.gateways.listener import Gateways
from holdfast.gateways.ui.gateway import UiGateway
from holdfast.gateways.vault.events import EventStreams
from holdfast.gateways.vault.gateway import VaultGateway
from holdfast.server.config import NodeConfig
from holdfast.server.telemetry.metrics import Metrics


def build_interceptor(config: NodeConfig, runtime: Runtime, metrics: Metrics, usage: Usage | None) -> Interceptor:
    """Return the interceptor of a process. Each worker has its own request queue, so the limit grows with them."""
    in_flight_max = REQUESTS_IN_FLIGHT_MAX * max(1, config.workers)
    interceptor = Interceptor(meter=metrics.calls, runtime=runtime, in_flight_max=in_flight_max, usage=usage)
    metrics.limits.add(*interceptor.limits)
    return interceptor


def build_client_app(
    config: NodeConfig,
    runtime: Runtime,
    interceptor: Interceptor,
    metrics: Metrics,
    *,
    handle: Callable[[Request], Awaitable[Response]],
    authenticate: Callable[[Request], Awaitable[None]],
    signer: Callable[[str, str], Awaitable[Signer | None]],
    inspector: Inspector,
    grpc: App,
    snapshots: SnapshotStreams,
    leader_address: Callable[[], str],
    events: EventStreams | None = None,
    is_secondary: Callable[[], bool] = lambda: True,
    public_metrics: App | None = None,
    overdue: Callable[[], bool] = lambda: False,
    on_request: Callable[[], None] = lambda: None,
) -> App:
    """Return the gateways of all protocols behind load shedding. The defaults are those of a worker."""
    interceptor.budget.find_tenant = inspector.tenant
    gateways = Gateways(
        get_settings=inspector.get_http_settings,
        is_vault_mode=inspector.is_vault_mode,
        public_metrics=public_metrics,
        grpc=grpc,
        vault=VaultGateway(
            interceptor,
            handle,
            authenticate,
            snapshots,
            leader_address,
            inspector.resolve,
            events,
            inspector.has_unlimited_uses,
        ),
        azure=AzureGateway(interceptor, handle, authenticate, config.azure),
        aws=AwsGateway(interceptor, handle, authenticate, signer, config.aws, runtime.now, is_secondary),
        ui=UiGateway(login_only=not config.ui),
    )
    signing_token = partial(token_of_access_key, signer, runtime.now)
    shedder = LoadShedder(
        gateways,
        Credentials(knows_token=inspector.knows_token, signing_token=signing_token, clock=runtime.monotonic),
        find_tenant=inspector.tenant,
        overdue=overdue,
        has_capacity=lambda: interceptor.admits_unauthenticated() and inspector.admits_logins(),
        on_request=on_request,
        on_shed=metrics.request_shed,
        clock=runtime.monotonic,
    )
    metrics.limits.add(*shedder.limits)
    return shedder
