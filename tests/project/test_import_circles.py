"""No module imports itself by way of others.

The contracts of import-linter ignore the imports under `TYPE_CHECKING`, since those load nothing.
But a reader must follow them too, so here they count, as do the imports in functions.
"""

from graphlib import CycleError, TopologicalSorter

import grimp
import pytest


def circle_in(package):
    graph = grimp.build_graph(package, exclude_type_checking_imports=False, cache_dir=None)
    imports = {name: graph.find_modules_directly_imported_by(name) for name in graph.modules}
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as error:
        return set(error.args[1])
    return set()


@pytest.mark.long
def test_package_has_no_import_circle():
    assert circle_in("gossipbook") == set()


@pytest.mark.parametrize("head", ["def later():", "if TYPE_CHECKING:"])
def test_circle_is_found_through_an_import_that_does_not_run(head, tmp_path, monkeypatch):
    package = tmp_path / "circular"
    package.mkdir()
    (package / "__init__.py").touch()
    (package / "upper.py").write_text("import circular.lower\n")
    (package / "lower.py").write_text(f"{head}\n    import circular.upper\n")
    monkeypatch.syspath_prepend(tmp_path)
    assert circle_in("circular") == {"circular.upper", "circular.lower"}
