"""The subcommands of `gossipbook`: options, help and exit status."""
