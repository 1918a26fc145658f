"""Loads the node's TLS certificates at startup and reloads them on SIGHUP or when their files change.

New connections to the API, peer and metrics ports use the reloaded certificates. The files are validated as at startup;
if validation fails, the current certificates remain in use.
"""

import contextlib
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path

import structlog
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from holdfast.cluster.peer.tls import ca_names
from holdfast.cluster.runtime import Runtime
from holdfast.common.certificates.x509_loading import load_pem_certificates
from holdfast.common.file_copies import READ_TIMEOUT_S, FileCopies
from holdfast.common.path_threads import call_for_path, run_for_path
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.proto.errors import HoldfastError
from holdfast.server.config import ConfigError, NodeConfig, list_tls_files
from holdfast.server.configuration import preflight
from holdfast.server.service.certificates import CertificateValidity
from holdfast.server.service.checks import FailedCheck

EXPIRY_WARNING = timedelta(days=30)
"""How long before a certificate expires the node starts to log warnings."""

REMINDER_SHARE = 0.1
"""The largest part of a certificate's lifetime with a reminder. Programs that renew short certificates act earlier."""

LOOK_S = 12 * 3600.0
"""The interval between checks of the node's TLS certificates for expiry, in seconds."""

POLL_S = 60.0
"""The interval between checks for replaced certificate files, in seconds. Kubernetes sends no signal for them."""

log = structlog.stdlib.get_logger(__name__)


class Certificates(Collector):
    """Reloads a node's certificates and monitors their expiry."""

    def __init__(self, config: NodeConfig, *, runtime: Runtime) -> None:
        self._config = config
        self._key = ("certificates", config.cluster.tls.cert_file)
        self._runtime = runtime
        self._followers: list[Callable[[], None]] = []
        self._expiry_s: dict[str, float] = {}
        self._remind_from_s: dict[str, float] = {}
        self._versions, files = self._read_files()
        self._note(files)

    def on_reload(self, follow: Callable[[], None]) -> None:
        """Register a callback that runs after the new files are validated. It may raise HoldfastError or OSError."""
        self._followers.append(follow)

    def reload(self) -> None:
        """Reload the certificate files. On failure, log the reason and keep the current certificates."""
        try:
            self._versions, files = call_for_path(self._key, self._read_files, READ_TIMEOUT_S)
            now = self._runtime.now()
            preflight.check_certificates(self._config, file=Path("node.yaml"), now=now, files=files)
            cluster_cas = ca_names(files.read(self._config.cluster.tls.ca_file))
            for callback in self._followers:
                callback()
        except (ConfigError, HoldfastError, OSError, ValueError) as error:
            if isinstance(error, TimeoutError):
                self._versions = {}  # the next check tries again
            log.error("certificates_not_reloaded", reason=str(error))
            return
        self._note(files)
        not_after = {port: int(end) for port, end in self._expiry_s.items()}
        log.info("certificates_reloaded", not_after=not_after, cluster_cas=cluster_cas)

    async def reload_if_changed(self) -> float:
        """Reload if a TLS file changed since the last attempt. Return the time until the next check."""
        if await run_for_path(self._key, self._file_versions) != self._versions:
            self.reload()
        return POLL_S

    def _read_files(self) -> tuple[dict[str, tuple[int, int, int]], preflight.TlsCopies]:
        return self._file_versions(), preflight.TlsCopies(self._config)

    def _file_versions(self) -> dict[str, tuple[int, int, int]]:
        versions = {}
        for name in list_tls_files(self._config):
            with contextlib.suppress(OSError):  # `reload` reports a missing file
                status = Path(name).stat()
                versions[name] = (status.st_ino, status.st_size, status.st_mtime_ns)
        return versions

    def failures(self) -> list[FailedCheck]:
        """Return the kinds of loaded certificate that are not valid now."""
        return self._validity.failures(self._runtime.wall_clock())

    def reminder(self) -> str:
        """What `holdfast status` says shortly before a certificate expires; otherwise empty."""
        now_s = self._runtime.wall_clock()
        for port, end_s in self._expiry_s.items():
            if self._remind_from_s[port] <= now_s < end_s:
                return (
                    f"The certificate in {port}.tls expires at {rfc3339_of(end_s)}. To renew it, see"
                    " docs/operations/configure.md#renew-a-certificate."
                )
        return ""

    def _note(self, files: FileCopies) -> None:
        self._validity = CertificateValidity(self._config, files)
        for port, tls in (("api", self._config.api.tls), ("cluster", self._config.cluster.tls)):
            certificate = load_pem_certificates(files.read(tls.cert_file))[0]
            end = certificate.not_valid_after_utc
            self._expiry_s[port] = end.timestamp()
            notice = min(EXPIRY_WARNING, (end - certificate.not_valid_before_utc) * REMINDER_SHARE)
            self._remind_from_s[port] = (end - notice).timestamp()

    async def step(self) -> float:
        """Log certificates that expire soon or have expired. After expiry, only existing connections keep working."""
        now_s = self._runtime.wall_clock()
        for port, end_s in self._expiry_s.items():
            ended = end_s <= now_s
            if ended or end_s - now_s < EXPIRY_WARNING.total_seconds():
                (log.error if ended else log.warning)(
                    "certificate_expired" if ended else "certificate_expires_soon",
                    port=port,
                    not_after=rfc3339_of(end_s),
                    advice=f"holdfastd certs renew DIR {self._config.node_id}, put the file in place, and send SIGHUP",
                )
        return min([LOOK_S, *(end_s - now_s + 1 for end_s in self._expiry_s.values() if end_s > now_s)])

    def collect(self) -> Iterator[Metric]:
        """Yield the expiry time of each certificate in use."""
        gauge = GaugeMetricFamily(
            "holdfast_certificate_expiry_timestamp_seconds",
            "Unix time at which the certificate of a port expires.",
            labels=["port"],
        )
        for port, end in self._expiry_s.items():
            gauge.add_metric([port], end)
        yield gauge
