"""The composition root: builds a node's parts, each from the earlier ones. See DESIGN.md in this directory."""
