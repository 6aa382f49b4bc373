"""`comitia`, with a bug in the Redis command INCRBYFLOAT."""

from comitia.cli import main
from comitia.machines.redis import machine

if __name__ == "__main__":
    for table in machine._BOUNDS:
        table[b"INCRBYFLOAT"] = lambda db, args: 1 / 0, 3, 3
    main()
