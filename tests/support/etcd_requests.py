"""Random etcd requests on a few keys, so that they often conflict; some are invalid."""

from __future__ import annotations

KEYS = [b"a", b"a/", b"a/1", b"a/2", b"b", b"b\xff", b"c", b"k" * 200]
LEASES = [1, 2, 300, 1 << 62]


class Requests:
    """Generates random requests; `revision` is the newest revision that the sender knows."""

    def __init__(self, dice):
        self.dice, self.revision = dice, 1

    def _some(self, chance, **fields):
        return {name: value for name, value in fields.items() if self.dice.random() < chance}

    def _key(self):
        return b"" if self.dice.random() < 0.01 else self.dice.choice(KEYS)

    def _value(self):
        return self.dice.choice([b"", b"1", b"2", b"x" * 300])

    def _revision(self):
        return max(0, self.revision + 1 - int(self.dice.expovariate(0.1)))

    def span(self, ends=(b"\0", *KEYS)):
        return {"key": self._key(), **self._some(0.5, range_end=self.dice.choice(ends))}

    def range(self):
        dice = self.dice
        bounds = [f"{end}_{of}_revision" for end in ("min", "max") for of in ("mod", "create")]
        return (
            self.span()
            | self._some(0.3, limit=dice.randint(-1, 4), revision=self._revision())
            | self._some(0.2, sort_order=dice.randrange(3), keys_only=True)
            | self._some(0.1, count_only=True, serializable=True)
            | self._some(0.07, **{name: self._revision() for name in bounds})
        )

    def put(self):
        return (
            {"key": self._key()}
            | self._some(0.8, value=self._value())
            | self._some(0.3, lease=self.dice.choice(LEASES), prev_kv=True)
            | self._some(0.07, ignore_value=True, ignore_lease=True)
        )

    def compare(self):
        dice = self.dice
        values = {
            "version": dice.randrange(3),
            "create_revision": self._revision(),
            "mod_revision": self._revision(),
            "value": self._value(),
            "lease": dice.choice([0, *LEASES]),
        }
        target, (name, value) = dice.choice(list(enumerate(values.items())))
        return self.span() | {"result": dice.randrange(4), "target": target, name: value}

    def txn(self, nested=False):
        """Return a random transaction, without the duplicate keys that etcd fails to detect.

        Those arise from deletions to the end of the key space and from deletions in nested
        transactions.
        """
        dice = self.dice
        kinds = [("request_range", self.range), ("request_put", self.put)] * 2
        if not nested:
            kinds.append(("request_txn", lambda: self.txn(True)))
            kinds.append(("request_delete_range", lambda: self.span(KEYS) | {"prev_kv": True}))

        def steps():
            return [{name: make()} for name, make in dice.choices(kinds, k=dice.randrange(4))]

        compares = [self.compare() for _ in range(dice.randrange(3))]
        return {"compare": compares, "success": steps(), "failure": steps()}

    def next(self):
        """Return a random method name and a request for it."""
        dice, lease = self.dice, self.dice.choice(LEASES)
        choices = {
            "Range": (25, self.range),
            "Put": (25, self.put),
            "DeleteRange": (5, lambda: self.span() | self._some(0.5, prev_kv=True)),
            "Txn": (25, self.txn),
            "Compact": (1, lambda: {"revision": self._revision()}),
            "LeaseGrant": (6, lambda: {"ID": lease, "TTL": 3600}),
            "LeaseRevoke": (2, lambda: {"ID": lease}),
            "LeaseKeepAlive": (1, lambda: {"ID": lease}),
            "LeaseTimeToLive": (2, lambda: {"ID": lease, "keys": dice.random() < 0.7}),
            "LeaseLeases": (1, dict),
        }
        (name,) = dice.choices(list(choices), [weight for weight, _ in choices.values()])
        return name, choices[name][1]()
