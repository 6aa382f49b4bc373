"""The project's own clients, one for each protocol that a node serves.

None of them retries a request.  The caller learns every outcome (`errors.py`) and decides: a test
records it, and a migration repeats the request.
"""
