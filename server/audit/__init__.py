"""A node's audit devices, their settings, and the search across the members."""
