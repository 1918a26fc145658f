"""Keeps track of the external systems that changed after a restored snapshot was saved. See DESIGN.md."""
