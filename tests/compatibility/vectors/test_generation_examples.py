"""The examples of a key's next log in docs/reference/wire.md are what the code encodes."""

from compatibility.vectors.wire_page import BLOCKS, PAGE
from reference.authors import at

from gossipbook.finality.messages import decode_message, encode_message
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.log.author_log import LogBegin
from gossipbook.log.entry import NO_ENTRY, pack_dependencies, unpack_dependencies
from gossipbook.log.frontier import Head
from gossipbook.log.ids import numbered
from gossipbook.replica.checkpoint import LogSnapshot, _unpack_logs
from gossipbook.replica.generations import next_log

ALICE, NEXT_LOG = BLOCKS["alice"], BLOCKS["next-log"]


def test_next_log_has_the_published_id_and_number() -> None:
    assert next_log(ALICE) == NEXT_LOG == (2**30).to_bytes(6, "little") + ALICE
    assert numbered(NEXT_LOG, 0) == (ALICE, 2**48)
    assert f"number {2**48:,}, and" in PAGE


def test_dependency_names_the_next_log_by_its_key_and_number() -> None:
    assert pack_dependencies([(NEXT_LOG, 1)]) == BLOCKS["next-names"]
    assert unpack_dependencies(BLOCKS["next-names"], BLOCKS["bob"]) == ((NEXT_LOG, 1),)


def test_your_head_has_only_the_next_log() -> None:
    message = YourHead(Head(NEXT_LOG, 0, NO_ENTRY))
    assert encode_message(message) == BLOCKS["your-next-head"]
    assert decode_message(BLOCKS["your-next-head"], max_size=1_024) == message


def test_checkpoint_carries_the_time_of_the_ended_log_into_the_empty_one() -> None:
    hlc = at(1_000, counter=1)
    assert [*_unpack_logs(BLOCKS["next-log-records"])] == [
        LogSnapshot(ALICE, LogBegin(2, BLOCKS["entry-id"], hlc), True),
        LogSnapshot(NEXT_LOG, LogBegin(0, NO_ENTRY, hlc), False),
    ]
