"""Workloads: clients that use a cluster through `holdfast.client` and record their requests and responses."""
