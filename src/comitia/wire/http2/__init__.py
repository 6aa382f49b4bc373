"""The server side of HTTP/2, with its header compression."""
