"""A listener beyond loopback needs TLS and a password, unless the operator opts out."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest

from comitia.node.config import Config, ConfigError, load, password_in
from comitia.node.listener_security_check import Unprotected, check_protected
from comitia.service.auth import PasswordFile

OPEN = {"redis": "0.0.0.0:7001", "peer": "10.0.0.1:7101"}


@pytest.mark.parametrize(
    ("settings", "password", "signed", "lacking"),
    [
        ({}, None, False, None),
        (OPEN, None, False, ["encryption:", "a password:"]),
        (OPEN | {"tls": "certs/n1"}, None, False, ["a password:"]),
        (OPEN, "secret", False, ["encryption:"]),
        (OPEN | {"tls": "certs/n1"}, "secret", False, None),
        ({"zookeeper": "10.0.0.1:2181"}, None, False, ["encryption:", "a password:"]),
        ({"peer": "10.0.0.1:7101"}, None, False, ["encryption:"]),
        ({"peer": "10.0.0.1:7101"}, None, True, None),
        ({"http": "[::]:7201"}, None, True, ["encryption:", "a password:"]),
        (OPEN | {"unprotected": True}, None, False, None),
    ],
)
def test_a_door_for_other_machines_needs_encryption_and_a_password(
    settings: dict[str, Any], password: str | None, signed: bool, lacking: list[str] | None
) -> None:
    config = Config(**settings)
    if lacking is None:
        check_protected(config, password, signed)
        return
    with pytest.raises(Unprotected) as refused:
        check_protected(config, password, signed)
    text = str(refused.value)
    assert re.findall(r"It lacks (.*?:)", text) == lacking
    assert "--unprotected" in text


def test_a_variable_set_before_an_upgrade_keeps_an_open_cluster_open() -> None:
    config = load(None, {"COMITIA_UNPROTECTED": "1"}, OPEN)
    check_protected(config, None)


def test_a_password_is_a_line_of_a_file_or_a_variable(tmp_path: Path) -> None:
    path = tmp_path / "password"
    path.write_text("with a space \n", encoding="utf-8")
    assert password_in(path, {"COMITIA_PASSWORD": "other"}) == "with a space "
    assert password_in("", {"COMITIA_PASSWORD": "other"}) == "other"
    assert password_in("", {}) is None
    path.write_text("\n\n")
    with pytest.raises(ConfigError, match="it is empty"):
        password_in(path, {})
    with pytest.raises(ConfigError, match="No such file"):
        password_in(tmp_path / "none", {})


def test_a_file_of_passwords_is_read_again_and_a_wrong_one_changes_nothing(tmp_path: Path) -> None:
    path, accepted = tmp_path / "password", []
    path.write_text("old")
    passwords = PasswordFile(str(path), lambda *found: accepted.append(found))
    with path.open("a") as file:
        file.write("\nnew\r\n")
    passwords.renew()
    assert password_in(path, {}) == "old"  # what operators show
    path.write_text("")
    passwords.renew()
    path.write_text("new\n")
    passwords.renew()
    passwords.renew()
    assert accepted == [("old",), ("old", "new"), ("new",)]
