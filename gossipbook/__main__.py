"""Entry point of the `gossipbook` command and of `python -m gossipbook`.

The command line needs packages that the library does not. If one is missing, the error names
it and the command that installs it.
"""

import sys

_NEEDED = ("click", "msgspec", "rich", "tomli_w")


def main() -> None:
    """Run the command line and exit with its status."""
    try:
        from gossipbook.cli.app import gossipbook

        gossipbook(prog_name="gossipbook")  # imports the subcommand
    except ModuleNotFoundError as error:
        missing = (error.name or "").partition(".")[0]
        if missing not in _NEEDED:
            raise
        print(
            f"gossipbook: the command line needs {missing}, which is not installed; in a checkout "
            "of gossipbook, run: pip install '.[cli]'",
            file=sys.stderr,
        )
        sys.exit(2)


if __name__ == "__main__":
    main()
