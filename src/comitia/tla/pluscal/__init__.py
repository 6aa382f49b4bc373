"""PlusCal, the language of algorithms that stands in a comment of a TLA+ module.

`source` finds the algorithm, `parser` reads it, `macros`, `names` and `labels` prepare it, and
`steps` and `translation` write its TLA+.  `stored` compares that with the translation in the file.
"""

from __future__ import annotations

from comitia.tla.pluscal.label_actions import DEFAULT
from comitia.tla.pluscal.module_loader import read_module, translate

__all__ = ["DEFAULT", "read_module", "translate"]
