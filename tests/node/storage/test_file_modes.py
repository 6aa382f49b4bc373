"""Other users can read nothing in a data directory, whichever version has made it."""

from pathlib import Path

import pytest

from comitia.node.storage.file_modes import close_to_others


def open_to_others(directory: Path) -> set[Path]:
    return {path for path in (directory, *directory.rglob("*")) if path.stat().st_mode & 0o007}


@pytest.fixture
def data(tmp_path: Path) -> Path:
    for name in ("snapshots/1.files/primary/1.sst", "couchdb/main.sqlite", "damaged/a/b", "events"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    for path in (tmp_path, *tmp_path.rglob("*")):
        path.chmod(0o755 if path.is_dir() else 0o644)
    return tmp_path


def test_an_old_directory_is_closed_to_others_and_not_to_its_group(data: Path) -> None:
    close_to_others(data, ["couchdb"])
    assert not open_to_others(data)
    assert (data / "events").stat().st_mode & 0o777 == 0o640


def test_in_a_shared_directory_only_the_files_of_the_node_change(data: Path) -> None:
    (foreign := data / "notes").touch()
    foreign.chmod(0o644)
    (link := data / "snapshots/link").symlink_to(foreign)
    close_to_others(data, ["couchdb"])
    assert open_to_others(data) == {data, foreign, link}
