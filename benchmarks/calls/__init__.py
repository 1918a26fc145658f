"""`holdfast-bench calls`: counts the Python calls of a read, which depend little on the machine."""
