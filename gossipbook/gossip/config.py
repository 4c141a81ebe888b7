"""The path at which released pickles find ``GossipConfig``."""

from gossipbook.framework.config import GossipConfig as GossipConfig
