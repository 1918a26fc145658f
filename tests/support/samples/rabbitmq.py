"""Conformance samples for the RabbitMQ engine, with an in-memory fake broker."""

from holdfast.core.plugin.conformance import Conformance, Sample
from holdfast.core.plugin.side_effects import Deadline, NothingDone
from holdfast.engines.rabbitmq import RabbitmqEngine
from holdfast.engines.rabbitmq.client import Connection, RabbitmqClient, Role
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound


class FakeBroker(RabbitmqClient):
    def __init__(self) -> None:
        self.users: set[str] = set()

    def check(self, connection: Connection, until: Deadline) -> None:
        if connection.username != "engine":
            raise NothingDone(FailedPrecondition("nobody knows this user"))

    def make_user(self, connection: Connection, role: Role, name: str, password: str, until: Deadline) -> None:
        self.users.add(name)

    def remove_user(self, connection: Connection, name: str, until: Deadline) -> bool:
        found = name in self.users
        self.users.discard(name)
        return found


FAKE = FakeBroker()

_CONNECTION = {"connection_uri": "https://mq.example.com:15671", "username": "engine", "password": "s3cr3t-of-engine"}
VHOSTS = '{"/": {"write": ".*", "read": ".*"}}'
TOPICS = {"/": {"amq.topic": {"write": "^web", "read": ".*"}}}

RABBITMQ = Conformance(
    lambda: RabbitmqEngine(FAKE),
    [
        Sample("update", "config/connection", {"username": "engine"}, rejected=InvalidArgument),
        Sample("update", "config/connection", {**_CONNECTION, "username": "other"}, rejected=FailedPrecondition),
        Sample("update", "config/connection", {**_CONNECTION, "connection_uri": "amqp://mq"}, rejected=InvalidArgument),
        Sample("update", "config/connection", {**_CONNECTION, "username_template": "{{"}, rejected=InvalidArgument),
        Sample("update", "config/connection", _CONNECTION),
        Sample("update", "config/connection", {**_CONNECTION, "verify_connection": False}),
        Sample("read", "config/lease", rejected=NotFound),
        Sample("update", "config/lease", {"ttl": "30m", "max_ttl": 3600}),
        Sample("read", "config/lease", answers={"ttl": 1800, "max_ttl": 3600}),
        Sample("list", "roles", rejected=NotFound),
        Sample("read", "roles/web", rejected=NotFound),
        Sample("update", "roles/web", rejected=InvalidArgument),
        Sample("update", "roles/web", {"vhosts": '{"/": ".*"}'}, rejected=InvalidArgument),
        Sample("update", "roles/web", {"vhosts": VHOSTS, "vhost_topics": TOPICS, "tags": "management"}),
        Sample("read", "roles/web", answers={"vhosts": {"/": {"configure": "", "write": ".*", "read": ".*"}}}),
        Sample("list", "roles", answers={"keys": ["web"]}),
        Sample("read", "creds/web"),
        Sample("read", "creds/none", rejected=InvalidArgument),
        Sample("delete", "roles/none"),
    ],
    outside=lambda: set(FAKE.users),
)
