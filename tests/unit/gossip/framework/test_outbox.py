"""The outbox: encodes the messages of a step, and measures how late the timers are."""

from gossipbook.finality.messages import encode_message
from gossipbook.gossip.framework.outbox import Outbox
from gossipbook.gossip.overlay.pings import Ping, Pong
from gossipbook.log.clock import Instant


def test_message_for_several_links_is_encoded_once():
    encoded = []

    def encode(message):
        encoded.append(message)
        return encode_message(message)

    outbox = Outbox(encode)
    for link, message in enumerate([Ping(1, 2), Ping(1, 2), Pong(1, 2), Pong(1, 3)]):
        outbox.send(link, message)
    frames = [send.data.hex() for send in outbox.take()]
    assert frames == ["83080102", "83080102", "8409010200", "8409010300"]
    assert len(encoded) == 3


def outbox_with_timer(*, now_us, due_us):
    outbox = Outbox(encode_message)
    outbox.add_timer("test", lambda: None)
    set_time(outbox, now_us)
    outbox.at("test", due_us)
    outbox.take()
    return outbox


def set_time(outbox, now_us):
    outbox.advance(Instant(monotonic_us=now_us, wall_us=now_us), is_input=True)


def test_any_input_shows_that_the_timer_is_overdue():
    outbox = outbox_with_timer(now_us=100, due_us=500)
    set_time(outbox, 400)
    assert outbox.overdue_us == 0
    set_time(outbox, 900)
    assert outbox.overdue_us == 400
    outbox.run_timers()
    assert (outbox.late_us, outbox.overdue_us) == (400, 0)


def test_held_timer_is_never_overdue_and_keeps_its_shortest_delay():
    outbox = outbox_with_timer(now_us=0, due_us=500)
    set_time(outbox, 100)
    outbox.hold(["test"])
    outbox.take()
    set_time(outbox, 500)
    outbox.run_timers()  # the driver still had this deadline
    outbox.after("test", 700)
    assert outbox.take() == []
    set_time(outbox, 9_000_000)
    assert outbox.overdue_us == 0
    outbox.release()
    assert [output.at_us for output in outbox.take()] == [9_000_400]


def test_deadline_in_the_past_is_no_lateness():
    outbox = outbox_with_timer(now_us=1_000, due_us=1)
    set_time(outbox, 1_010)
    outbox.run_timers()
    assert outbox.late_us == 10


def lags_us(*lateness_us):
    """Return the lag after each of these timers."""
    outbox, lags = outbox_with_timer(now_us=0, due_us=1_000), []
    for late_us in lateness_us:
        set_time(outbox, outbox.due_us("test") + late_us)
        outbox.run_timers()
        outbox.after("test", 1_000)
        outbox.take()
        lags.append(outbox.lag_us)
    return lags


def test_only_lasting_lateness_is_lag():
    assert lags_us(60_000_000, 0, 60_000_000, 0) == [0, 0, 0, 0]
    assert lags_us(*[120_000] * 3, 0, 0, 0) == [0, 0, 100_000, 100_000, 100_000, 0]


def test_coarse_clock_causes_no_lag():
    assert not any(lags_us(*[16_000] * 10))
