"""The client's connections: gRPC, gRPC-Web and WebSocket, with their TLS settings and proxies."""
