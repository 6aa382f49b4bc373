"""Five rules that decide when a batch of commands is sent; `pending.py` has the batch itself.

A round of consensus costs almost the same for one command as for a thousand.  So each rule delays a
batch for a moment if more commands are about to arrive, and never for long (docs/adr/0006).  No
rule is consulted per command, and none affects what is decided.

| rule | where it applies | what waits | for what |
|---|---|---|---|
| `polling.py` | servers, BFT gateway | a turn of the loop | the clients that were just answered |
| `coalescing.py` | servers | a member's next batch | the reply to its batch in flight, if fast |
| `leader.py` | a server's leader | a busy member's batch | the batches of other busy members |
| `group_commit.py` | embedded objects | calls, and the leader | the round in flight, and its
callers |
| `linger.py` | BFT gateway | the next request | the clients that were just answered |

In a server, a command passes the first three in this order.  An embedded member uses
`group_commit.py` instead of them.  The gateway has one request in flight, and uses `polling.py`,
then `linger.py`.
"""
