"""Play with a protocol: run it, break it, go back, understand.

    from comitia.explorer import play

    run = play("raft", seed=7, actions="40 crash 1", moments=200)
    assert run.broken is None

`manual_simulation.py` is the simulator, one event at a time and under manual control; `session.py`
goes back and tries alternatives; `server.py` serves the page, which is in `web/`.
"""

from comitia.explorer.session import Scenario, Session, play

__all__ = ["Scenario", "Session", "play"]
