"""Output, logging and parsing that several commands share."""
