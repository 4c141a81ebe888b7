"""An experiment: under message loss, does flooding make the books equal sooner?

    python study.py [tcp://DASK_SCHEDULER:8786]

Run it again to resume. It needs the extra `experiments`, and `dask` for a cluster.
"""

import sys

from ideas import flood

from gossipbook import experiments

scenario = {
    "peers": 16,
    "follow": 10,  # time ten single orders
    "link": {"loss": 0.3},
    "sweep": {"push": ["default", flood]},
    "seeds": 6,  # the fewest for 95 % confidence
}
found = experiments.run(scenario, results="results", dask=sys.argv[1] if sys.argv[1:] else None)
for line in found.summary("equal_s"):
    print(
        "{push}: {median:.3f} s, {confidence:.0%} interval {low:.3f} to {high:.3f}".format(**line)
    )
found.figure("flood.pdf", x="push", y="equal_s")
