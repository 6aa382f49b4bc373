"""The only way from a front end to the running node."""

from comitia.node.admin.cluster_info import ClusterInfo

__all__ = ["ClusterInfo"]
