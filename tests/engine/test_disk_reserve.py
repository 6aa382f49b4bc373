"""The reserve of a small disk leaves room to the databases of earlier versions."""

import pytest

from comitia.engine import directory
from comitia.system import disk


@pytest.mark.parametrize(
    ("has_old_data", "free", "reserves"),
    [
        (False, [100, 20], [128, 128]),
        (True, [100, 40, 400, 100], [50, 50, 128, 128]),
        (True, [40], [30]),
    ],
)
def test_the_reserve_grows_with_the_free_space_and_no_restart_lowers_it(
    tmp_path, monkeypatch, has_old_data, free, reserves
):
    monkeypatch.setattr(disk, "total_bytes", lambda at: 600 << 20)
    if has_old_data:
        (tmp_path / "main.sqlite").touch()
    for megabytes, expected in zip(free, reserves, strict=True):
        monkeypatch.setattr(disk, "free_bytes", lambda at, size=megabytes << 20: size)
        directory.record_reserve(tmp_path)
        (tmp_path / "main.sqlite").touch()
        assert directory.reserve_bytes(tmp_path) == expected << 20
