"""Stages of long work reach the display of their context, and only that."""

from contextlib import contextmanager

from gossipbook.util.progress import displayed_by, stage, tracked


def test_display_receives_the_stages_of_its_block():
    shown = []

    @contextmanager
    def display(name, total):
        shown.append((name, total))
        yield shown.append
        shown.append("end")

    items = range(2_500)
    with displayed_by(display):
        assert [*tracked(items, "counting", 2_500)] == [*items]
        with stage("waiting"):
            pass
    assert tracked(items, "unseen", 2_500) is items
    assert shown == [("counting", 2_500), 0, 1_024, 2_048, "end", ("waiting", None), "end"]
