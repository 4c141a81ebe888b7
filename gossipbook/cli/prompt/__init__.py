"""The prompt of `gossipbook peer`, served at a terminal, on a pipe and on the control socket."""
