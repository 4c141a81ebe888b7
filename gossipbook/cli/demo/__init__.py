"""The fault scenario of `gossipbook demo` and `gossipbook simulate`, and its displays."""
