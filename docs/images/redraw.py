"""Redraws all pictures of simulated runs, or the named ones: python docs/images/redraw.py crash.svg

Stored runs of the same code are reused.
"""

import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SCENARIOS = {
    "convergence.svg": "convergence",
    "protocols.svg": "protocols",
    "zero_intelligence.svg": "examples/zero_intelligence/study.toml",
}
SCRIPTS = {
    "overview.svg": "overview.py",
    "crash.svg": "diagrams.py",
    "hasty.svg": "diagrams.py",
    "story.png": "story.py",
}


def main(pictures: list[str]) -> None:
    for arguments in dict.fromkeys(map(arguments_for, pictures or [*SCENARIOS, *SCRIPTS])):
        print("python", *arguments, flush=True)
        if status := subprocess.run([sys.executable, *arguments], cwd=ROOT).returncode:
            sys.exit(status)


def arguments_for(picture: str) -> tuple[str, ...]:
    """Return the arguments with which Python draws a picture."""
    if picture in SCENARIOS:
        return "-m", "bench", "run", SCENARIOS[picture], "--save", f"docs/images/{picture}"
    if picture in SCRIPTS:
        return (f"docs/images/{SCRIPTS[picture]}",)
    sys.exit(f"unknown picture {picture!r}; use one of {', '.join(SCENARIOS | SCRIPTS)}")


if __name__ == "__main__":
    main(sys.argv[1:])
