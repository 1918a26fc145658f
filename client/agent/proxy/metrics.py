"""The agent's counters for `/agent/v1/metrics`, under Vault Agent's names."""

import json
import threading
from collections import Counter
from collections.abc import Sequence
from datetime import datetime

from holdfast.client.agent.health import Gauge

_NAMES = (
    "auth.failure",
    "auth.success",
    "cache.hit",
    "cache.miss",
    "proxy.client_error",
    "proxy.error",
    "proxy.success",
)


class Metrics:
    """Thread-safe counters since the agent started."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._counts = Counter(dict.fromkeys(_NAMES, 0))

    def count(self, name: str) -> None:
        """Increment a counter."""
        with self._lock:
            self._counts[name] += 1

    def as_json(self, now: datetime, *, authenticated: bool, gauges: Sequence[Gauge] = ()) -> bytes:
        """Return the metrics in Vault's JSON format."""
        counters = [
            {"Name": f"vault.agent.{name}", "Count": count, "Sum": count, "Labels": {}} for name, count in self._now()
        ]
        gauge = {"Name": "vault.agent.authenticated", "Value": int(authenticated), "Labels": {}}
        others = [{"Name": name, "Value": value, "Labels": labels} for name, labels, value in gauges]
        body = {"Timestamp": f"{now:%Y-%m-%d %H:%M:%S} +0000 UTC", "Gauges": [gauge, *others], "Points": []}
        return json.dumps({**body, "Counters": counters, "Samples": []}).encode()

    def as_text(self, *, authenticated: bool, gauges: Sequence[Gauge] = ()) -> bytes:
        """Return the metrics in the Prometheus text format."""
        lines = ["# TYPE vault_agent_authenticated gauge", f"vault_agent_authenticated {int(authenticated)}"]
        for name, count in self._now():
            flat = f"vault_agent_{name.replace('.', '_')}"
            lines += [f"# TYPE {flat} counter", f"{flat} {count}"]
        for name, labels, value in gauges:
            flat = name.replace(".", "_")
            pairs = ",".join(f'{label}="{text}"' for label, text in labels.items())
            lines += [f"# TYPE {flat} gauge", f"{flat}{{{pairs}}} {value}" if pairs else f"{flat} {value}"]
        return "\n".join([*dict.fromkeys(lines), ""]).encode()

    def _now(self) -> list[tuple[str, int]]:
        with self._lock:
            return sorted(self._counts.items())
