"""The endpoints of the server as a whole: its identity, sessions and settings."""

from __future__ import annotations

from typing import Any, Final
from urllib.parse import parse_qsl

from comitia import __version__
from comitia.engine.couchdb import messages as m
from comitia.frontends.couchdb.auth import ADMIN, Caller
from comitia.frontends.couchdb.call import UNLIMITED, Call, reply
from comitia.frontends.couchdb.hub import SETTINGS_KEY
from comitia.frontends.couchdb.settings import NUMBERS, is_count
from comitia.service.http import HttpResponse
from comitia.system import random
from comitia.wire.couchdb.errors import bad_request, forbidden, not_found, not_implemented

VERSION: Final = "3.3.1"
"""The version of CouchDB whose answers these are."""
MAX_UUIDS: Final = 1000
MAX_SETTINGS: Final = 1000
SMALL_BODY_BYTES: Final = 16 << 10


async def welcome(call: Call) -> HttpResponse:
    """Name the server; PouchDB names its checkpoints after the uuid."""
    vendor = {"name": "Comitia", "version": __version__}
    identity = {"couchdb": "Welcome", "version": VERSION, "uuid": call.settings.uuid}
    return reply(identity | {"features": [], "vendor": vendor})


async def up(call: Call) -> HttpResponse:
    """Report health: like every request, this one has reached a majority."""
    return reply({"status": "ok", "seeds": {}})


async def uuids(call: Call) -> HttpResponse:
    """Return random ids."""
    if (count := call.count("count", 1)) > MAX_UUIDS:
        raise bad_request(f"count may be at most {MAX_UUIDS}")
    return reply({"uuids": [random.token_hex(16) for _ in range(count)]})


async def all_dbs(call: Call) -> HttpResponse:
    """List the databases."""
    names: list[str] = await call.hub.ask(m.ListDatabases())
    low, high = (
        call.json_parameter(f"{end}key", str) or call.json_parameter(f"{end}_key", str)
        for end in ("start", "end")
    )
    if call.flag("descending"):
        names, low, high = names[::-1], high, low
    names = [name for name in names if (low or name) <= name <= (high or name)]
    return reply(names[call.count("skip", 0) :][: call.count("limit", UNLIMITED)])


async def get_session(call: Call) -> HttpResponse:
    """Tell the caller who it is."""
    caller = call.caller
    info: dict[str, Any] = {"authentication_handlers": ["cookie", "default"]}
    if caller.name is not None:
        info |= {"authenticated": caller.method, "authentication_db": "_users"}
    user = {"name": caller.name, "roles": caller.roles}
    return reply({"ok": True, "userCtx": user, "info": info})


async def log_in(call: Call) -> HttpResponse:
    """Exchange a name and a password, in JSON or a form, for a cookie."""
    if call.content_type == "application/x-www-form-urlencoded":
        fields = dict(parse_qsl((await call.read(SMALL_BODY_BYTES)).decode(errors="replace")))
    else:
        fields = await call.json(dict, SMALL_BODY_BYTES)
    name, password = fields.get("name", fields.get("username", "")), fields.get("password", "")
    if not (isinstance(name, str) and isinstance(password, str)):
        raise bad_request("name and password must be strings")
    logins = call.service.logins
    caller = await logins.log_in(name, password, call.source)
    cookie = logins.cookie(caller, call.settings, call.encrypted)
    return reply({"ok": True, "name": caller.name, "roles": caller.roles}, 200, cookie)


async def log_out(call: Call) -> HttpResponse:
    """Make the browser forget its cookie."""
    cookie = call.service.logins.cookie(Caller(), call.settings, call.encrypted)
    return reply({"ok": True}, 200, cookie)


async def cluster_setup(call: Call) -> HttpResponse:
    """Confirm the steps of CouchDB's setup, none of which a running cluster needs."""
    if call.request.method != "POST":
        return reply({"state": "cluster_finished"})
    if (await call.json(dict)).get("action") not in ("enable_single_node", "finish_cluster"):
        raise not_implemented("members are added with `comitia member`")
    return reply({"ok": True}, 201)


async def config(call: Call) -> HttpResponse:
    """Read or change settings, which all members share."""
    if call.path[2:3] != ["_config"]:
        raise not_implemented("of a node, only _config is served: use `comitia status`")
    names, method = call.path[3:], call.request.method
    if method in ("PUT", "DELETE"):
        if len(names) != 2:
            raise bad_request("name a section and a key")
        value = await call.json(str, SMALL_BODY_BYTES) if method == "PUT" else None
        _check_setting(call, names[0], names[1], value)
        old = await call.hub.execute(m.Configure(names[0], names[1], value), [SETTINGS_KEY])
        if old is None and value is None:
            raise not_found("unknown_config_value")
        return reply(old or "")
    sections = {"admins": {ADMIN: "-hidden-"}}
    defaults = {key: str(default) for key, (default, _) in NUMBERS.items()}
    for (section, key), text in (defaults | call.settings.values).items():
        sections.setdefault(section, {})[key] = text
    if len(names) < 2:
        return reply(sections.get(names[0], {}) if names else sections)
    if len(names) > 2 or names[1] not in sections.get(names[0], {}):
        raise not_found("unknown_config_value")
    return reply(sections[names[0]][names[1]])


def _check_setting(call: Call, section: str, key: str, value: str | None) -> None:
    if section == "admins":
        raise not_implemented("administrators are users of the cluster: ACL SETUSER NAME +@couchdb")
    if (section, key) in (m.UUID, m.SECRET):
        raise forbidden(f"the cluster chooses {section}/{key}")
    if value is None:
        return
    if (section, key) in NUMBERS:
        most = NUMBERS[section, key][1]
        if not (is_count(value) and 0 < int(value) <= most):
            raise bad_request(f"{section}/{key} must be a number from 1 to {most}")
    if (section, key) not in call.settings.values and len(call.settings.values) >= MAX_SETTINGS:
        raise bad_request(f"there may be {MAX_SETTINGS} settings")
