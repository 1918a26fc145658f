"""The SSH secrets engine: signed user and host certificates, and one-time passwords."""

from holdfast.engines.ssh.engine import SshEngine

__all__ = ["SshEngine"]
