"""CouchDB's formats: errors, documents, the names of revisions, selectors and MIME bodies."""
