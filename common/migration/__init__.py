"""What the import and its verification, in the client, share with the rollback, in the server."""
