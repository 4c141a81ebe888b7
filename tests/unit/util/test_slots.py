"""``Slotted`` moves attributes into slots, and changes nothing else about a class."""

import pickle
import weakref
from copy import deepcopy

from gossipbook.util.slots import Slotted


class Base(metaclass=Slotted):
    default = 1

    def __init__(self):
        self.first = [1]

    @property
    def doubled(self):
        return 2 * self.first

    @doubled.setter
    def doubled(self, items):
        self.first = items[: len(items) // 2]


class Derived(Base):
    def change(self):
        self.second = 2
        self.default = 3
        self.doubled = [4, 4]


def test_assigned_attributes_get_slots_unless_a_class_defines_them():
    instance = Derived()
    instance.change()
    assert (instance.first, instance.second, instance.default, Derived.default) == ([4], 2, 3, 1)
    assert vars(instance) == {"default": 3}


def test_instance_takes_other_attributes_and_can_be_copied_and_weakly_referenced():
    instance = Derived()
    instance.other = 5
    assert weakref.ref(instance)() is instance and not hasattr(instance, "second")
    for copy in deepcopy(instance), pickle.loads(pickle.dumps(instance)):
        assert (copy.first, copy.other) == ([1], 5)
