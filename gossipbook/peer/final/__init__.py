"""What a running peer does only in a network with witnesses."""
