"""The Redis front end, which behaves like redis-server 7.0.

`frontend.py` assembles it, `listener.py` accepts clients, and `connection.py` serves one of them.
Data commands go to the backend.  The commands in `commands/` are answered by the member itself;
they work on `client_state.py` and `shared_state.py`.
"""

from comitia.frontends.redis.frontend import RedisFrontend
from comitia.frontends.redis.listener import RedisListener

__all__ = ["RedisFrontend", "RedisListener"]
