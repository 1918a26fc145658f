"""`holdfast-bench calls`: counts the Python calls of a request, which depend little on the machine."""
