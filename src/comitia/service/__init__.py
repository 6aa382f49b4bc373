"""The service layer: everything that front ends share, between their protocols and the node.

Commands flow from `listener` and `connection` through a `backend` into the log; read `replicated`
first, which names its parts.  `stalls`, `contents` and `placement` are optional features.  `server`
joins the front ends of one member, `member` starts it, and `cluster_info` and `auth` answer
questions about the cluster and its users.  No module here knows a particular front end.
"""
