"""Network addresses, as settings give them and as members send them to each other."""

from __future__ import annotations

from comitia.kernel.message import Record


class Address(Record, order=True):
    """A host, by name or IP address, and a TCP port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def everywhere(self) -> bool:
        """Return whether this means every address: a place to listen, but not to be reached."""
        return self.host in ("0.0.0.0", "::", "")

    @property
    def here_only(self) -> bool:
        """Return whether only programs on the same machine reach it."""
        return self.host in ("localhost", "::1") or self.host.startswith("127.")

    @property
    def numeric(self) -> Address:
        """Return the address in comparable form: this machine has many names for one address."""
        return Address("127.0.0.1", self.port) if self.host == "localhost" else self

    @classmethod
    def parse(cls, text: str, host: str = "127.0.0.1") -> Address:
        """Return the address in `text`: host:port, or a port of `host`.  Raises ValueError."""
        name, _, port = text.rpartition(":")
        if not port.isdecimal() or not 0 <= int(port) < 65536 or "/" in name:
            raise ValueError(f"{text!r} is no address: want host:port")
        return cls(name.strip("[]") or host, int(port))
