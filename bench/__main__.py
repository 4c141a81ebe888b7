"""``python -m bench`` is short for ``python -m gossipbook.experiments`` in a checkout."""

from gossipbook.experiments.command_line import main

if __name__ == "__main__":
    main(program="bench")
