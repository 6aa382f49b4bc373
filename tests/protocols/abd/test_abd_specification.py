"""Abd.tla rejects the steps of broken ABD variants."""

from dataclasses import replace

import pytest
from abd_mutants import MUTANTS
from refinements import fails

from comitia.protocols.abd import PROTOCOL


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.__name__)
def test_the_specification_refuses(mutant) -> None:
    assert fails(replace(PROTOCOL, make=mutant), range(20))
