"""Goals that lessons share."""

from __future__ import annotations

from comitia.explorer.cluster_state import ClusterState


def now(scene: ClusterState) -> bool:
    """Return True: the goal is reached at once."""
    return True


def led(scene: ClusterState) -> bool:
    """Return whether a node leads, and all know it."""
    leader = scene.leader
    return leader is not None and all(v.get("leader") == leader for v in scene.views.values())


def led_by_another(scene: ClusterState) -> bool:
    """Return whether the other nodes have a leader again."""
    return led(scene) and scene.leader != scene.leader_before and bool(scene.gone)


def written(scene: ClusterState) -> bool:
    """Return whether a client knows that its write happened."""
    return any(op["f"] == "write" for op in scene.done)


def broken(scene: ClusterState) -> bool:
    """An invariant does not hold."""
    return bool(scene.broken)
