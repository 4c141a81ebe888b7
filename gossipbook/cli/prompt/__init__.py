"""The interactive prompt of `gossipbook peer`, which `gossipbook ask` also talks to."""
