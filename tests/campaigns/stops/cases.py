"""The cases of the sweep: what Ann is doing when she is stopped, and who is online.

Bob holds all that Ann has signed, and so does Dan where a quorum needs him. Cat has missed some or
all of it, so a recovery that relies on her answer signs Ann's calls again. With witnesses that
forks, so Bob is never later than a recovery promises to wait. Without, he comes after every wait.
Every case is therefore safe without a stop, and no fault needs an exemption.
"""

from collections.abc import Iterator
from enum import StrEnum
from typing import NamedTuple

LONG_WAIT_S, SHORT_WAIT_S = 10, 2
"""Times within a recovery's waits: for absent peers, and for further answers after the first."""
AFTER_ALL_WAITS_S = 50


class Kind(NamedTuple):
    """A kind of network, and Ann's role in it."""

    name: str
    witnesses: tuple[str, ...] = ()
    host: str | None = None
    """Who calls ``start_market``, if the members have folders."""
    holders: tuple[str, ...] = ("bob",)
    """The peers that hold Ann's whole log."""
    lists_members: bool = False
    prunes: bool = False
    has_autopilot: bool = False

    @property
    def others(self):
        return (*self.holders, "cat")

    @property
    def needs_keygen(self):
        """Whether the genesis names Ann's key, which must then exist before her first start."""
        return self.lists_members or "ann" in self.witnesses


OPEN = Kind("open")
SOLE = Kind("sole", witnesses=("ann",))
HOST = Kind("host", host="ann")
CLUB = Kind("club", witnesses=("ann",), lists_members=True)
KINDS = (
    OPEN,
    Kind("listed", lists_members=True),
    SOLE,
    CLUB,
    Kind("four", witnesses=("ann", "bob", "cat", "dan"), holders=("bob", "dan")),
    Kind("pruned", witnesses=("bob",), prunes=True),
    Kind("pruned-sole", witnesses=("ann",), prunes=True),
    HOST,
    Kind("guest", host="bob"),
    Kind("autopilot", host="ann", holders=("bob", "dan"), has_autopilot=True),
)


class Procedure(StrEnum):
    FIRST = "first"
    """Ann's first start, in a new network."""
    JOIN = "join"
    """Her first start, in a network that has run."""
    RESTART = "restart"
    LOST = "lost"
    """A start without her store. Cat holds none of her orders."""
    LOST_PART = "lost-part"
    """The same, but Cat holds her first order."""
    RESTORED = "restored"
    """A start from a backup, which lacks her second order."""
    LOST_DISK = "lost-disk"
    """A start with nothing but a copy of her key. Cat holds none of her orders."""
    OLD_STORE = "old-store"
    """A start from a plain copy of her store, which lacks her second order."""
    OLD_DISK = "old-disk"
    """The same on a new disk, which has no watermark."""
    FOLLOW = "follow"
    """Her first start after Bob has continued the network."""
    BACKUP = "backup"
    """`gossipbook backup`. She then trades on, and later restores that backup."""
    CONTINUE = "continue"
    """`gossipbook continue`, on her store."""


NEW_DISKS = (Procedure.LOST_DISK, Procedure.OLD_DISK)
PLAIN_COPIES = (Procedure.OLD_STORE, Procedure.OLD_DISK)
RECOVERIES = {Procedure.LOST, Procedure.LOST_PART, Procedure.RESTORED, *NEW_DISKS, *PLAIN_COPIES}
COMMANDS = (Procedure.BACKUP, Procedure.CONTINUE)


class Form(StrEnum):
    """How Ann's program opens its peer."""

    PATH = "path"
    """``open_peer`` gets the path of the key."""
    KEYPAIR = "keypair"
    """It gets ``Keypair.load_or_create``. A key that the genesis names has no usage record."""
    KEYGEN = "keygen"
    """The same, but the key has one."""
    FOLDER = "folder"


class Company(StrEnum):
    """Who is online during the runs that are stopped."""

    ALL = "all"
    HOLDERS = "holders"
    CAT = "cat"
    NOBODY = "nobody"


class Case(NamedTuple):
    kind: Kind
    procedure: Procedure
    form: Form
    company: Company

    def __str__(self):
        return f"{self.kind.name}:{self.procedure}:{self.form}:{self.company}"

    @property
    def online(self):
        return {
            Company.ALL: self.kind.others,
            Company.HOLDERS: self.kind.holders,
            Company.CAT: ("cat",),
            Company.NOBODY: (),
        }[self.company]

    @property
    def safe_wait_s(self):
        """How long a start can run without the holders, and still waits for them."""
        awaits_redials = self.kind == OPEN and self.procedure != Procedure.LOST_PART
        return LONG_WAIT_S if awaits_redials or self.kind in (SOLE, HOST, CLUB) else SHORT_WAIT_S

    @property
    def holders_delay_s(self):
        """How much later than Ann and Cat the holders come to the last start."""
        if self.procedure not in (*RECOVERIES, Procedure.BACKUP):
            return 0
        if self.kind == CLUB:
            return AFTER_ALL_WAITS_S  # a roll call has no limit
        return self.safe_wait_s if self.kind.witnesses or self.kind.host else AFTER_ALL_WAITS_S


def all_cases() -> Iterator[Case]:
    for kind in KINDS:
        for procedure in _procedures(kind):
            for company in _companies(kind, procedure):
                for form in _forms(kind, procedure, company):
                    yield Case(kind, procedure, form, company)


def _procedures(kind):
    omitted = set()
    if kind.host == "ann" or kind.witnesses == ("ann",):
        omitted.add(Procedure.JOIN)  # the network cannot run before she has
    if kind.host == "bob" or kind.prunes:
        omitted.add(Procedure.FIRST)  # an invitation or a pruned history needs a past
    if not kind.witnesses:
        omitted |= {*NEW_DISKS, *PLAIN_COPIES}  # the campaign ``folders`` has those of folders
    elif kind.witnesses != ("ann",):
        omitted.add(Procedure.OLD_DISK)  # only a sole witness's copy promises to wait
    return [procedure for procedure in Procedure if procedure not in omitted]


def _companies(kind, procedure):
    if procedure in COMMANDS:
        return [Company.NOBODY]
    if procedure == Procedure.LOST_PART:
        return [Company.CAT]
    companies = [Company.HOLDERS, Company.CAT] if procedure in RECOVERIES else [Company.ALL]
    return [*companies, Company.NOBODY] if kind == OPEN else companies


def _forms(kind, procedure, company):
    """Return all forms for the open network, and elsewhere for a new key and one lost store."""
    if kind.host:
        return [Form.FOLDER]
    if kind == OPEN and procedure not in COMMANDS:
        return [Form.PATH, Form.KEYPAIR]
    if procedure == Procedure.FIRST:
        return [Form.PATH, Form.KEYPAIR, Form.KEYGEN]
    if procedure in (*NEW_DISKS, *PLAIN_COPIES):
        return [Form.KEYPAIR]
    if (procedure, company) == (Procedure.LOST, Company.CAT):
        return [Form.PATH, Form.KEYPAIR]
    return [Form.PATH]
