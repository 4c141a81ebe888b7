"""The stories of the measures' known faults, which ``known_faults.py`` lists."""

from campaigns.measures.campaign import check_recounts


def entries_arrive_in_the_microsecond_of_a_late_sample(seed=1):
    """A peer joins as the load ends, and each of its messages takes exactly two samples."""
    load = {"load.seconds": 1, "at": [{"s": 1, "do": "join"}], "watch": ["roots"]}
    check_recounts({"seeds": seed, "peers": 3, "link.latency_ms": [200, 200]} | load)
