"""The file formats of `gossipbook replay`, and the code that runs them."""
