"""The metrics of notifications. No label names a subscription or its receiver."""

from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from holdfast.core.notifications.messages import GapReason
from holdfast.core.notifications.notifier import Notifier
from holdfast.core.notifications.records import State
from holdfast.core.notifications.senders import OUTCOMES


class NotificationCollector(Collector):
    """Only the leader reports the gauges, so their sum over all nodes is the cluster's value."""

    def __init__(self, notifier: Notifier) -> None:
        self._notifier = notifier

    def collect(self) -> Iterator[Metric]:
        counts = self._notifier.counts
        status = self._notifier.status()
        attempts = CounterMetricFamily(
            "holdfast_notification_attempts", "Attempts to send a notification, by outcome.", labels=["outcome"]
        )
        for outcome in OUTCOMES:
            attempts.add_metric([outcome], counts.attempts[outcome])
        gaps = CounterMetricFamily(
            "holdfast_notification_gaps", "Gaps that were queued for a subscription, by reason.", labels=["reason"]
        )
        for reason in GapReason:
            gaps.add_metric([reason.value], counts.gaps[reason])
        subscriptions = GaugeMetricFamily(
            "holdfast_notification_subscriptions",
            "On the leader: subscriptions, by state. One that its receiver has paused with status 410 is failing.",
            labels=["state"],
        )
        for state in State:
            subscriptions.add_metric([state.value], 0 if status is None else status.subscriptions[state])
        yield from (attempts, gaps, subscriptions)
        yield GaugeMetricFamily(
            "holdfast_notification_backlog",
            "On the leader: notifications that wait for at least one receiver.",
            value=0 if status is None else status.messages,
        )
