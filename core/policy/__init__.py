"""ACL policies: parsing, storage and evaluation. See DESIGN.md."""

from holdfast.core.policy.acl import Policy

__all__ = ["Policy"]
