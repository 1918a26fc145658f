"""Code that all protocols share: call metadata, the interceptor, limits and validation."""
