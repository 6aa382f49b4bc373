"""The explorer renders the manual, with links that work without a checkout."""

import posixpath
import re
from urllib.parse import unquote, urlsplit

import pytest

from comitia import lab
from comitia.explorer.manual_pages import address, render, sources
from comitia.explorer.page import WEB_DIRECTORY


@pytest.mark.heavy
@pytest.mark.parametrize("name", ["docs/learn/topics.zh.md", "docs/learn/zh/pbft.md"])
def test_each_link_leads_to_a_rendered_page_or_to_the_explorer(name):
    published = {address(each): each for each in sources()}
    links = re.findall(r'<a href="([^"]*)"', render(name).decode())
    assert any("/lab/pbft/README.zh.html" in link for link in links)
    for url in map(urlsplit, links):
        target = posixpath.normpath(posixpath.join(posixpath.dirname(address(name)), url.path))
        assert not url.netloc and (target == "." or target in published), url
        if url.fragment and target != ".":
            assert f'id="{unquote(url.fragment)}"' in render(published[target]).decode(), url


def test_a_link_to_what_only_the_repository_has_keeps_its_words():
    page = render("docs/learn/zh/pbft.md").decode()
    assert '<a title="src/comitia/protocols/pbft"><code>protocols/pbft</code></a>' in page
    assert '<html lang="zh-CN">' in page and "<table>" in page


def test_the_contents_describe_every_lab():
    words = (WEB_DIRECTORY / "course.en.json").read_text("utf-8")
    assert set(re.findall(r'"contents\.lab\.(\w+)"', words)) == set(lab.NAMES)


@pytest.mark.parametrize(
    ("page", "link"),
    [
        ("docs/run/monitoring.md", "monitoring/alerts.yml"),
        ("docs/python/transactions.md", "../../examples/two_databases.py"),
    ],
)
def test_the_files_that_a_page_tells_the_reader_to_use_come_with_it(page, link):
    assert f'<a href="{link}">' in render(page).decode()
    assert render(posixpath.normpath(f"{page}/../{link}"))
