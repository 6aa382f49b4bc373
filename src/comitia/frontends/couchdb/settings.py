"""The replicated settings of `/_node/_local/_config`, and those of them that take effect."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from comitia.engine.couchdb.messages import SECRET, UUID

MAX_ITERATIONS: Final = 2_000_000
NUMBERS: Final = {
    ("couchdb", "max_document_size"): (8_000_000, 50 << 20),
    ("chttpd_auth", "timeout"): (600, 1 << 31),
    ("chttpd_auth", "iterations"): (600_000, MAX_ITERATIONS),
}
"""The default and the maximum of each numeric setting."""
_OLD_SECTIONS: Final = {"chttpd": "httpd", "chttpd_auth": "couch_httpd_auth"}


class Settings:
    """One state of the settings."""

    def __init__(self, rows: Iterable[tuple[str, str, str]] = ()) -> None:
        self.values = {(section, key): value for section, key, value in rows}
        self.secret = self.values.pop(SECRET, "")
        self.uuid = self.values.get(UUID, "")
        self.max_document_bytes = self._number("couchdb", "max_document_size")
        self.session_s = self._number("chttpd_auth", "timeout")
        self.iterations = self._number("chttpd_auth", "iterations")
        self.same_site = self._text("chttpd_auth", "same_site").capitalize()
        self.requires_login = "true" in (
            self._text(section, "require_valid_user") for section in ("chttpd", "chttpd_auth")
        )
        origins = (
            self._text("cors", "origins") if self._text("chttpd", "enable_cors") == "true" else ""
        )
        self._origins = {each.strip() for each in origins.split(",")} - {""}
        self.cors_credentials = self._text("cors", "credentials") == "true"

    def allows_origin(self, origin: str) -> bool:
        """Return whether CORS admits the pages of `origin`."""
        return "*" in self._origins or origin.lower() in self._origins

    def _text(self, section: str, key: str) -> str:
        old = self.values.get((_OLD_SECTIONS.get(section, section), key), "")
        return self.values.get((section, key), old).lower()

    def _number(self, section: str, key: str) -> int:
        default, most = NUMBERS[section, key]
        text = self._text(section, key)
        return min(int(text), most) if is_count(text) and int(text) else default


def is_count(text: str) -> bool:
    """Return whether `text` is a number from 0 that fits every counter."""
    return text.isascii() and text.isdigit() and len(text) < 19
