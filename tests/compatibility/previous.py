"""Names the previous release, with whose programs, results and figures today's are compared."""

PREVIOUS_RELEASE = "437f020c"
PREVIOUS_VERSION = "0.16.0"
