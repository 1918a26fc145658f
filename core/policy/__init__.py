"""ACL policies: parsing, storage and evaluation. See "Policy" in `core/DESIGN.md`."""

from holdfast.core.policy.acl import Policy

__all__ = ["Policy"]
