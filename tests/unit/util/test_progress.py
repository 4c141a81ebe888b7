"""Stages of long work reach their callback."""

from contextlib import contextmanager

from gossipbook.util.progress import stage, tracked


def test_callback_receives_each_stage_with_its_counts():
    shown = []

    @contextmanager
    def display(name, total):
        shown.append((name, total))
        yield shown.append
        shown.append("end")

    items = range(2_500)
    assert [*tracked(display, items, "counting", 2_500)] == [*items]
    with stage(display, "waiting"):
        pass
    assert tracked(None, items, "unseen", 2_500) is items
    assert shown == [("counting", 2_500), 0, 1_024, 2_048, "end", ("waiting", None), "end"]
