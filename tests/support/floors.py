"""Checks that every direct dependency is installed at its floor: the lowest version that
pyproject.toml allows. A resolver silently picks a higher one if another package requires it.

    python tests/support/floors.py [EXTRA...]
"""

import sys
import tomllib
from importlib import metadata
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version


def main(extras):
    text = (Path(__file__).parents[2] / "pyproject.toml").read_text(encoding="utf-8")
    floors = floors_of(tomllib.loads(text)["project"], extras)
    sys.exit("\n".join(untested(floors, metadata.version)) or None)


def floors_of(project, extras):
    """Return the floor of each package that the project requires with these extras."""
    floors = {}
    for requirement in requirements_of(project, project["dependencies"], extras):
        name = canonicalize_name(requirement.name)
        bounds = [
            Version(bound.version) for bound in requirement.specifier if bound.operator == ">="
        ]
        floors[name] = max([floors.get(name, Version("0")), *bounds])
    return floors


def requirements_of(project, texts, extras=()):
    """Yield these requirements and those of the extras. An extra may include further extras."""
    for extra in extras:
        yield from requirements_of(project, project["optional-dependencies"][extra])
    for requirement in map(Requirement, texts):
        if requirement.name == project["name"]:
            yield from requirements_of(project, [], requirement.extras)
        elif requirement.marker is None or requirement.marker.evaluate():
            yield requirement


def untested(floors, version_of):
    """Return a message for each package that is not installed at its floor."""
    return [
        f"{name} {version_of(name)} is installed, so its floor {floor} is not tested; correct "
        "the floor in pyproject.toml"
        for name, floor in sorted(floors.items())
        if Version(version_of(name)) != floor
    ]


if __name__ == "__main__":
    main(sys.argv[1:])
