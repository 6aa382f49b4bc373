"""The Redis front door: `listener.py` listens, `connection.py` serves one client, `frontend.py`
assembles everything.

Data commands go to the backend; `commands/client.py`, `commands/server.py` and
`commands/transaction.py` declare the commands that a member answers by itself.  The reference is
redis-server 7.0.
"""

from comitia.frontends.redis.frontend import RedisFrontend
from comitia.frontends.redis.listener import RedisListener

__all__ = ["RedisFrontend", "RedisListener"]
