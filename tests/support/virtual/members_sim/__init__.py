"""A cluster of whole nodes that grows and shrinks, and whose nodes return from old disk images and from pauses."""
