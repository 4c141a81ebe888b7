"""Entry point of ``python -m gossipbook.experiments``."""

from gossipbook.experiments.command_line import main

if __name__ == "__main__":
    main()
