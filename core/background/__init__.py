"""Work outside the request path: periodic jobs, cleanup and worker threads."""
