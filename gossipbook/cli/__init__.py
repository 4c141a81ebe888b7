"""The `gossipbook` command line: `app` assembles the subcommands in `commands`."""
