"""The RabbitMQ secrets engine: dynamic users that are deleted when their lease ends."""

from holdfast.engines.rabbitmq.engine import RabbitmqEngine

__all__ = ["RabbitmqEngine"]
