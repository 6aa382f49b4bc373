"""Migration from Redis and Valkey, through their saved and append-only files."""
