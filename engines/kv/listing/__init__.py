"""Lists, searches and folder walks, limited to the names that the caller may see."""
