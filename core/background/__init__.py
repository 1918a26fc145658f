"""The work of the leader outside the request path: periodic jobs and cleanup."""
