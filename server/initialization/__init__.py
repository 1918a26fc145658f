"""Self-initialization of a new cluster. See DESIGN.md."""
