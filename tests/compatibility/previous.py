"""Names the previous release, with whose programs, results and figures today's are compared."""

PREVIOUS_RELEASE = "bb0747de"
PREVIOUS_VERSION = "0.17.0"
