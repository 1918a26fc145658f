"""Dry runs: decides hypothetical requests on an imported cluster, without changing anything. See DESIGN.md."""
