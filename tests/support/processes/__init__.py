"""Real nodes and commands as processes, and the tools that observe and disturb them."""
