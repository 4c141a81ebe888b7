"""When the write queue reports that everything queued is durable."""

from reference.authors import GENESIS, START_MS, TestAuthor

from gossipbook.finality.messages import encode_message
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import Persist
from gossipbook.gossip.framework.outbox import Outbox
from gossipbook.gossip.framework.write_queue import WriteQueue
from gossipbook.randomness import SeededRandom
from gossipbook.replica.stored import Write
from gossipbook.storage.restoring import new_replica


class Disk:
    """A write queue, whose writes the test completes."""

    def __init__(self):
        self.owner = TestAuthor(1)
        self.replica = new_replica(GENESIS, owner=self.owner.author)
        self._outbox = Outbox(encode_message)
        self.queue = WriteQueue(
            Context(
                own_id=self.owner.author,
                replica=self.replica,
                config=GossipConfig(),
                outbox=self._outbox,
                random=SeededRandom(1),
            )
        )
        self.is_called_back = False

    def save_all(self):
        self.queue.save_now(Write(), lambda: setattr(self, "is_called_back", True))

    def tokens(self):
        return [output.token for output in self._outbox.take() if isinstance(output, Persist)]


def test_callback_of_an_empty_write_waits_for_the_retry_of_an_earlier_one():
    disk = Disk()
    disk.queue.save_now(Write(votes_from=3), lambda: None)
    disk.save_all()
    first, _ = disk.tokens()
    disk.queue.failed(first)
    disk.queue.save()
    assert not disk.is_called_back
    disk.queue.saved(*disk.tokens())
    assert disk.is_called_back


def test_callback_waits_for_recovered_entries_that_an_own_write_holds_back():
    disk = Disk()
    disk.queue.save_own(Write([TestAuthor(1).write()], signed=True))
    recovered = disk.owner.write()
    disk.replica.add([recovered], local_ms=START_MS)
    disk.queue.add([recovered])
    disk.queue.add_write(Write(votes_from=3))
    disk.save_all()
    for token in disk.tokens():
        disk.queue.saved(token)
    assert not disk.is_called_back
    disk.queue.save()
    disk.queue.saved(*disk.tokens())
    assert disk.is_called_back
