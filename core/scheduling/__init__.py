"""Generic tools for background work. They know none of the subsystems that use them."""
