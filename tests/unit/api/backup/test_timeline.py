"""P23: what `list` shows and `verify` passes can be restored, and `prune` keeps what its options and restores need."""

import random
from contextlib import nullcontext, suppress
from copy import deepcopy
from datetime import timedelta
from functools import partial
from threading import Event
from types import SimpleNamespace

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule, run_state_machine_as_test
from rich.console import Console
from support.backup_sources import PARTITIONS, Clock, ClockedStore, MemorySource

from ringhold.api import backup
from ringhold.api.backup import creating, pins, retention
from ringhold.api.backup.contents import RESTORE_POINT_NAME
from ringhold.api.backup.continuous import following, pacing, series_writer
from ringhold.api.backup.continuous.moments import LATEST_MS, parse_moment, time_ms_of
from ringhold.api.backup.continuous.restore_points import MERGED_CHUNK, RestorePointId
from ringhold.api.backup.continuous.series import newest_point_after
from ringhold.api.backup.continuous.states import chain_at, check_no_later_points
from ringhold.api.views.backups import backups_view

KEYS = [b"{k%d}%d" % (tag, number) for tag in (0, 3) for number in range(4)]
"""Four in each partition."""

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS


class Killed(BaseException):
    """Ends a command without any of its cleanup."""


class Site:
    """A source, its destination, and a machine for each command, whose clock is `ahead_ms`."""

    def __init__(self, patch):
        self.clock = Clock()
        self.store = ClockedStore(self.clock)
        self.source = MemorySource(self.clock)
        self.ahead_ms = {"follow": 0, "create": 0, "prune": 0}
        self.keys = [backup.BackupKey(bytes(32))]
        self.notes = []
        self.events = backup.BackupEvents(note=self.notes.append)
        patch.setattr(following, "now_ms", partial(self.now_ms, "follow"))
        patch.setattr(following, "monotonic_ms", lambda: self.clock.ms)
        patch.setattr(creating, "now_ms", partial(self.now_ms, "create"))
        patch.setattr(retention, "time", SimpleNamespace(time=lambda: self.now_ms("prune") / 1000))
        patch.setattr(series_writer, "SERIES_FILES", 6)
        patch.setattr(series_writer, "MERGED_POINTS_MIN", 2)
        patch.setattr(pacing, "FIRST_GAP_PAUSE_S", 0)
        self.restart_archiver()

    def now_ms(self, machine):
        return self.clock.read() + self.ahead_ms[machine]

    def destination(self, key=None):
        destination = backup.BackupDestination("memory", key)
        destination.store = self.store
        return destination

    def restart_archiver(self):
        destination = self.destination(self.keys[-1])
        options = backup.FollowOptions(chain_max=2)
        self.archiver = following.Archiver(
            client=self.source, destination=destination, options=options, events=self.events
        )

    def point(self, *keys):
        self.clock.ms += 10_000
        for key in keys:
            self.source.write(key)
        return self.archiver.store_point()

    def create(self, **options):
        return backup.create_backup(self.source, self.destination(self.keys[-1]), backup.BackupOptions(**options))

    def prune(self, **options):
        destination = self.destination()
        backups = backup.prunable_backups(destination, **options)
        series = backup.prunable_series(destination, backups)
        backup.remove_backups(destination, backups)
        backup.remove_series(destination, series)
        return [each.id for each in backups]

    def with_some_key(self, command):
        for key in self.keys[:0:-1]:
            with suppress(backup.WrongBackupKey):
                return command(self.destination(key))
        return command(self.destination(self.keys[0]))

    def open_by_default(self, at_ms=LATEST_MS, backup_id=None):
        return self.with_some_key(lambda destination: chain_at(destination, at_ms, backup_id, self.notes.append))

    def open(self, at_ms=LATEST_MS):
        """Follows the advice of each refusal that asks to name the state, and adds that refusal to the notes."""
        self.notes.clear()
        backup_id = None
        for _ in ("the time", "the backup"):
            try:
                return self.open_by_default(at_ms, backup_id)
            except backup.RestoreRefused as error:
                self.notes.append(str(error))
                *_, option, value = str(error).split()
            at_ms, backup_id = (time_ms_of(parse_moment(value)), backup_id) if option == "--at" else (at_ms, value)
        return self.open_by_default(at_ms, backup_id)

    def restored(self, at_ms=LATEST_MS):
        return values_in(self.open(at_ms))

    def shown_times(self):
        """Of all states that `list` shows."""
        times = [each.created_ms for each in retention.complete_among(backup.list_backups(self.destination()))]
        points = [RestorePointId.parse(name) for name in self.store.contents if RESTORE_POINT_NAME.fullmatch(name)]
        for series in backup.list_series(self.destination()):
            for run in series.restorable:
                of_series = (each.created_ms for each in points if each.series == series.id)
                times += [each for each in of_series if run.first_ms <= each <= run.last_ms]
        return times


def values_in(chain):
    return {each.key: each.value for _, records in chain.verified_segments(backup.BackupEvents()) for each in records}


def true_time_of(chain):
    return chain.inventory.segments[0].clock_ms


class Commands(RuleBasedStateMachine):
    """A second command, a kill or a return to copied disks can come before any change of a file."""

    def __init__(self):
        super().__init__()
        self.patch = pytest.MonkeyPatch()
        self.site = Site(self.patch)
        self.copies = []
        self.restores = []
        self.has_lost_files = False
        self.has_stepped = False

    def teardown(self):
        try:
            self.check_shown()
            self.end_restores()
        finally:
            self.patch.undo()

    @initialize(seed=st.integers(0, 2**32))
    def begin(self, seed):
        self.dice = random.Random(seed)
        self.site.point(*KEYS)
        self.copy_disks()

    def write(self):
        self.site.clock.ms += self.dice.randrange(5_000)
        for key in self.dice.sample(KEYS, self.dice.randrange(3)):
            self.site.source.write(key, deletes=self.dice.random() < 0.1)

    def store_point(self):
        self.write()
        try:
            return self.site.point()
        except backup.FollowerSuperseded, backup.BackupDamaged:
            self.site.restart_archiver()
            return self.site.point()

    @rule(count=st.integers(1, 4))
    def follow(self, count):
        points = [self.store_point() for _ in range(count)]
        if not self.has_lost_files:
            assert self.site.open().point_name == points[-1].name
            assert self.site.restored() == self.site.source.values()

    @rule(incremental=st.booleans())
    def create(self, incremental):
        self.write()
        self.site.create(incremental=incremental)
        assert self.site.restored() == self.site.source.values()

    @rule()
    def copy_disks(self):
        self.write()
        self.copies.append(deepcopy(self.site.source.disks))

    @rule()
    def put_disks_back(self):
        """Each partition to its own time."""
        recent = [*self.copies[-2:], self.site.source.disks]
        self.site.source.disks = [deepcopy(self.dice.choice(recent)[number]) for number in range(PARTITIONS)]

    @rule()
    def abandon_a_backup(self):
        self.copy_disks()
        self.create(incremental=False)
        self.put_disks_back()
        self.follow(2)

    @rule(fault=st.sampled_from(["gap", "restart", "key", "hours"]))
    def disturb(self, fault):
        if fault == "gap":
            self.site.source.lose_journals()
        elif fault == "restart":
            self.site.restart_archiver()
        elif fault == "key":  # the archiver gets it at its next start
            self.site.keys.append(backup.BackupKey(self.dice.randbytes(32)))
        else:
            self.end_restores()
            self.site.clock.ms += 2 * HOUR_MS

    @rule(
        machine=st.sampled_from(["follow", "create", "prune"]),
        ms=st.sampled_from([0, -3_003, -30_001, 30_002, -DAY_MS, 9 * DAY_MS]),
    )
    def set_clock(self, machine, ms):
        self.site.ahead_ms[machine] = ms
        self.has_stepped |= machine != "prune"

    @rule()
    def lose_file(self):
        self.end_restores()
        if names := sorted(self.site.store.contents):
            del self.site.store.contents[self.dice.choice(names)]
            self.has_lost_files = True

    @rule()
    def begin_restore(self):
        for at_ms in self.dice.sample(times := self.site.shown_times(), min(1, len(times))):
            chain = self.site.open(at_ms)
            assert not chain.pin()
            self.restores.append(chain)

    def end_restores(self):
        while self.restores:
            self.check(self.restores.pop())

    @rule(keep=st.integers(1, 3), within_ms=st.sampled_from([0, 45_000, 3 * HOUR_MS]), is_full=st.booleans())
    def prune(self, keep, within_ms, is_full):
        site = self.site
        complete = retention.complete_among(backup.list_backups(site.destination()))
        kept = complete[-keep:] + [each for each in complete if not each.journal][-keep:]
        promised = {each.created_ms for each in kept}
        shown = {each: true_time_of(site.open(each)) for each in site.shown_times()}
        promised |= {each for each in shown if within_ms and max(each, shown[each]) > site.clock.ms - within_ms + 100}
        promised |= {each for each in shown if shown[each] > shown[kept[0].created_ms]}
        site.store.is_full = is_full
        site.prune(keep=keep, keep_within=timedelta(milliseconds=within_ms))
        site.store.is_full = False
        assert promised <= set(site.shown_times())

    @rule(
        first=st.sampled_from(["point", "create", "prune"]),
        second=st.sampled_from(["rival", "create", "prune", "restore", "disks", "kill"]),
        changes=st.integers(0, 4),
    )
    def overlap(self, first, second, changes):
        site = self.site
        left = iter(range(changes, -1, -1))

        def kill():
            site.restart_archiver()
            raise Killed

        commands = {
            "point": site.point,
            "rival": lambda: (site.restart_archiver(), self.store_point()),
            "create": lambda: (self.write(), site.create(incremental=self.dice.random() < 0.5)),
            "prune": site.prune,
            "restore": self.begin_restore,
            "disks": self.put_disks_back,
            "kill": kill,
        }
        self.write()
        site.store.before_change = lambda _name: next(left, None) == 0 and commands[second]()
        with suppress(Killed, backup.BackupError):  # a command may fail, but must leave nothing wrong
            commands[first]()
        site.store.before_change = lambda _name: None

    @rule()
    def check_shown(self):
        site = self.site
        for at_ms in site.shown_times():
            assert self.check(site.open(at_ms)).created_ms == at_ms
        for listed in backup.list_backups(site.destination()):
            try:
                verified = site.with_some_key(partial(backup.verify_points, backup_id=listed.id))
            except backup.BackupError:
                has_useless = any(
                    each.points and not each.restorable for each in backup.list_series(site.destination())
                )
                assert listed.state != "complete" or has_useless or self.has_lost_files or len(site.keys) > 1
            else:
                assert self.check(site.open(verified.last_ms)).created_ms == verified.last_ms
        for at_ms in self.dice.choices(list(site.source.truth), k=3):
            with suppress(backup.BackupError):
                self.check(chain := site.open(at_ms - 1))
                assert true_time_of(chain) < at_ms or self.has_stepped

    def check(self, chain):
        is_warned_of = any("has lost its head" in each for each in self.site.notes)
        assert is_warned_of or values_in(chain) == self.site.source.truth[true_time_of(chain)]
        chain.unpin()
        return chain.inventory.manifest


@pytest.mark.long
@pytest.mark.parametrize(
    "examples",
    [
        5,
        pytest.param(25, marks=pytest.mark.exhaustive),
        pytest.param(200, marks=[pytest.mark.exhaustive, pytest.mark.full_dose]),
    ],
)
def test_all_commands_agree(examples):
    """With gaps, lost files, new keys, clock steps, copied disks, and commands that run at the same time."""
    run_state_machine_as_test(Commands, settings=settings(max_examples=examples, stateful_step_count=20))


@pytest.fixture
def site(monkeypatch):
    site = Site(monkeypatch)
    site.first = site.point(*KEYS)
    return site


@pytest.mark.parametrize("has_witnesses", [True, False])
@pytest.mark.parametrize("partitions", [[0], [1], [0, 1]])
def test_a_backup_of_an_abandoned_history_is_no_base(site, partitions, has_witnesses):
    """Although markers, revisions and counts fit. Below feature level 4 it is the base only if no other is left."""
    site.source.has_witnesses = has_witnesses
    copy = deepcopy(site.source.disks)
    for key in KEYS:
        site.source.write(key)
    site.create()
    for number in partitions:
        site.source.disks[number] = copy[number]
    site.point(*[min(disk.rows) for disk in copy] * 20)
    assert values_in(site.open_by_default()) == site.source.values()
    assert site.destination().backup(site.first.base).remove(expired_s=float("inf"))
    with pytest.raises(backup.BackupError, match=None if has_witnesses else "add --id"):
        site.open_by_default()


@pytest.mark.parametrize("has_witnesses", [True, False])
def test_points_of_an_abandoned_history_do_not_continue_a_new_backup(site, has_witnesses):
    site.source.has_witnesses = has_witnesses
    copy = deepcopy(site.source.disks)
    last = [site.point(key) for key in KEYS[:5]][-1]
    abandoned = site.source.values()
    site.source.disks = copy
    site.source.write(KEYS[-1])
    site.create()
    assert (site.restored(), site.restored(last.created_ms)) == (site.source.values(), abandoned)


@pytest.mark.parametrize("behind_ms", [7_000, 30_000, DAY_MS])
def test_a_clock_that_steps_back_brings_no_later_write(site, behind_ms):
    good = site.source.values()
    site.ahead_ms["follow"] = -behind_ms
    site.restart_archiver()
    last = [site.point(key) for key in KEYS][-1]
    assert any("clock" in each for each in site.notes)
    assert site.restored(site.first.created_ms) == good
    assert site.restored(site.first.created_ms + 9_000) == good
    assert any("stepped back" in each for each in site.notes) == (behind_ms == DAY_MS)
    assert site.restored(last.created_ms) == site.restored() == site.source.values()


@pytest.mark.parametrize("behind_ms", [50, 3_000, 30_000])
def test_a_running_archiver_notices_the_smallest_step(site, behind_ms):
    good = site.source.values()
    site.clock.ms += 10_000
    before_mistake_ms = site.now_ms("follow")
    site.source.write(KEYS[0])
    site.ahead_ms["follow"] = -behind_ms
    site.archiver.store_point()
    assert site.restored(before_mistake_ms) == good
    site.clock.ms += 100 * behind_ms
    assert site.point().created_ms <= site.now_ms("follow")


@pytest.mark.parametrize("call", ["take_point", "begin"])
def test_a_late_answer_is_no_clock_step(site, monkeypatch, call):
    """After a restart, the points have the time of the clock, whether a point or a backup was answered late."""
    usual = getattr(site.source, call)

    def late(*arguments, **options):
        answer = usual(*arguments, **options)
        site.clock.ms += 2_000
        return answer

    with monkeypatch.context() as patch:
        patch.setattr(site.source, call, late)
        if call == "begin":
            site.source.lose_journals()
        site.point()
        site.point()
    site.restart_archiver()
    assert site.point(KEYS[0]).created_ms <= site.now_ms("follow")
    assert not any("behind" in each for each in site.notes)
    assert site.restored(site.now_ms("follow")) == site.source.values()


@pytest.mark.parametrize("has_gap", [False, True])
@pytest.mark.parametrize("behind_ms", [200, 3_000, 30_000])
def test_a_step_while_no_archiver_runs_brings_no_later_write(site, behind_ms, has_gap):
    """However long that lasts. After a gap the first state is a backup, which has the time of the clock."""
    good = site.source.values()
    site.clock.ms += HOUR_MS
    before_mistake_ms = site.now_ms("follow")
    site.source.write(KEYS[0])
    site.ahead_ms = dict.fromkeys(site.ahead_ms, -behind_ms)
    if has_gap:
        site.source.lose_journals()
    site.restart_archiver()
    assert site.archiver.store_point().created_ms > before_mistake_ms
    assert (site.restored(before_mistake_ms) != good) == any("later writes" in each for each in site.notes) == has_gap
    site.clock.ms += 110 * behind_ms
    assert site.point().created_ms <= site.now_ms("follow")


@pytest.mark.parametrize("behind_ms", [0, 600_000])
def test_the_destination_shows_a_step_that_log_time_hides(site, behind_ms):
    """The cluster was down for as long as the clock has stepped back, so only the clock of the store has gone on."""
    site.store.now_s = lambda: (site.clock.ms + behind_ms) / 1000
    site.restart_archiver()
    site.point()
    assert any("600 s behind the clock of" in each for each in site.notes) == bool(behind_ms)


@pytest.mark.parametrize("behind_ms", [0, 200, 3_000])
def test_a_backup_whose_clock_is_behind_brings_no_later_write_silently(site, behind_ms):
    good = site.source.values()
    site.clock.ms += 8_000
    before_mistake_ms = site.now_ms("follow")
    site.source.write(KEYS[0])
    site.ahead_ms["create"] = -behind_ms
    site.create()
    site.point()
    with pytest.raises(backup.RestoreRefused, match="later writes") if behind_ms else nullcontext():
        assert values_in(site.open_by_default(before_mistake_ms)) == good
    site.open(before_mistake_ms + 1_000)
    assert not site.notes


@pytest.mark.long
@pytest.mark.ci_variants("172800000")
@pytest.mark.parametrize("ahead_ms", [2 * DAY_MS, 400 * DAY_MS, -400 * DAY_MS])
def test_one_wrong_clock_for_all_shortens_nothing(site, ahead_ms):
    """As on one machine with a local folder. Pruning goes on when the time has truly passed."""

    def a_day_passes():
        site.clock.ms += DAY_MS
        site.point()
        pruned = site.prune(keep_within=timedelta(days=3.5))
        site.create()
        site.point()
        return pruned + site.prune(keep_within=timedelta(days=3.5))

    assert a_day_passes() + a_day_passes() == []
    site.ahead_ms = dict.fromkeys(site.ahead_ms, ahead_ms)
    site.store.now_s = lambda: (site.clock.ms + ahead_ms) / 1000
    assert a_day_passes() == []
    site.ahead_ms = dict.fromkeys(site.ahead_ms, 0)
    del site.store.now_s
    assert a_day_passes() == []
    assert site.first.base in [each for _ in range(4) for each in a_day_passes()]


def test_a_state_from_long_before_the_time_must_be_named(site):
    site.open_by_default(site.first.created_ms + 65_000)
    with pytest.raises(backup.RestoreRefused, match="0:01:15 older"):
        site.open_by_default(site.first.created_ms + 75_000)
    assert site.open(site.first.created_ms + 75_000).point_name == site.first.name


def test_an_earlier_state_stands_in_for_a_damaged_backup_only_if_it_is_named(site):
    second = site.point(*KEYS)
    site.store.write(f"{site.create().id}/manifest", b"rot")
    assert site.open_by_default(second.created_ms - 1).point_name == site.first.name
    with pytest.raises(backup.RestoreRefused, match="the newest backup is left out"):
        site.open_by_default()
    assert site.open().point_name == second.name


def test_only_restore_points_after_the_newest_backup_need_a_choice(site):
    destination, newest = site.destination(site.keys[0]), site.create()
    check_no_later_points(destination, newest)
    site.point(*KEYS)
    with pytest.raises(backup.RestoreRefused, match=f"--at latest restores them, and --id {newest.id}"):
        check_no_later_points(destination, newest)


@pytest.mark.parametrize("options", [{}, {"incremental": True}, {"resume": True}])
def test_encryption_ends_only_if_that_is_asked_for(site, options):
    """Afterwards the schedule and the archiver need no option."""
    with pytest.raises(backup.InvalidBackupOptions, match="takes no key"):
        site.create(no_encryption=True, **options)
    site.keys.append(None)
    site.restart_archiver()
    before = dict(site.store.contents)
    for command in (partial(site.create, **options), site.point):
        with pytest.raises(backup.WrongBackupKey, match="--no-encryption"):
            command()
    assert site.store.contents == before
    assert not site.create(no_encryption=True, **options).encrypted
    site.create(**options)
    site.point(*KEYS)
    assert site.restored() == site.source.values()


@pytest.mark.parametrize("lost", ["manifest", "inventory"])
def test_damage_does_not_end_encryption(site, lost):
    site.store.write(f"{site.create().id}/{lost}", b"rot")
    site.keys.append(None)
    with pytest.raises(backup.WrongBackupKey):
        site.create()


def test_a_clock_that_jumps_ahead_ends_no_pin(site):
    chain = site.open()
    site.ahead_ms = dict.fromkeys(site.ahead_ms, 2 * DAY_MS)
    site.store.now_s = lambda: site.now_ms("prune") / 1000
    site.create()
    site.point()
    assert chain.inventory.manifest.id not in site.prune()


def test_a_chain_that_is_read_for_days_keeps_its_pin(site, monkeypatch):
    monkeypatch.setattr(pins, "RENEWAL_S", 0)
    chain = site.open()
    site.clock.ms += 2 * DAY_MS
    site.create()
    site.point()
    assert values_in(chain)
    assert chain.inventory.manifest.id not in site.prune()


def test_a_prune_whose_clock_is_ahead_keeps_as_much(site):
    """A pin ends only when the destination has a backup from a day later."""
    site.create()
    site.point()
    site.ahead_ms["prune"] = 400 * DAY_MS
    site.clock.ms += 2 * DAY_MS
    assert site.prune(keep_within=timedelta(hours=1)) == []
    chain = site.open(site.first.created_ms)
    site.clock.ms += 2 * DAY_MS
    assert site.prune() == []
    site.create()
    site.point()
    assert chain.inventory.manifest.id in site.prune()
    assert not any(site.first.base in name for name in site.store.contents)


def test_a_restore_that_begins_during_a_removal_keeps_its_chunks(site):
    """On a full destination too, where nothing could be written back."""
    site.create()
    site.point()
    chains = []

    def begin_restore(name):
        if name.endswith("manifest"):
            site.store.is_full = False
            chains.append(site.open(site.first.created_ms))

    site.store.is_full = True
    site.store.before_change = begin_restore
    with pytest.raises(backup.BackupError, match="a restore has begun"):
        site.prune()
    assert list(map(values_in, chains)) == [site.source.values()]


@pytest.mark.long
def test_repeated_gaps_make_the_archiver_wait_and_displace_no_backup(site, monkeypatch):
    nightly = site.create()
    for _ in range(5):
        site.source.lose_journals()
        site.point()
    pruned = site.prune(keep=2)
    assert pruned
    assert nightly.id not in pruned
    monkeypatch.setattr(pacing, "FIRST_GAP_PAUSE_S", 30)
    site.source.lose_journals()
    site.restart_archiver()
    (stop := Event()).set()
    with pytest.raises(following.Stopped):
        site.archiver.store_point(stop)


def test_the_archiver_gets_past_a_lost_file(site):
    del site.store.contents[site.point(*KEYS).name]
    for key in KEYS[:4]:
        site.point(key)
    assert site.restored() == site.source.values()


@pytest.mark.exhaustive
def test_requests_grow_with_series_and_not_with_points(site, monkeypatch):
    """Also if a point is missing. Damaged merged changes only cost time."""

    def requests_of(command):
        site.store.requests.clear()
        command()
        return len(site.store.requests)

    monkeypatch.setattr(series_writer, "SERIES_FILES", 100)
    site.restart_archiver()
    points = [site.point(KEYS[number % 7]) for number in range(401)]
    assert requests_of(site.restored) < 100
    assert requests_of(lambda: newest_point_after(site.destination(), points[-1].name)) == 1
    quick, whole = (backup.list_series(site.destination(), all_files=each) for each in (False, True))
    assert [(each.restorable, each.size) for each in quick] == [(each.restorable, each.size) for each in whole]
    assert not all(each.is_checked for each in quick)
    site.store.write(max(name for name in site.store.contents if str(MERGED_CHUNK) in name), b"rot")
    assert site.restored() == site.source.values()
    del site.store.contents[points[75].name]
    with pytest.raises(backup.BackupDamaged, match="point 000025"):
        requests_of(site.restored)
    assert len(site.store.requests) < 100


def test_a_list_tells_points_that_a_prune_has_left_from_lost_ones(site):
    def listed():
        view = backups_view(backup.list_backups(site.destination()), backup.list_series(site.destination()), "")
        screen = Console(width=200)
        with screen.capture() as shown:
            screen.print(view.table())
        return shown.get()

    for key in KEYS[:2]:
        site.point(key)
    site.create()
    points = [site.point(key) for key in KEYS[:2]]
    assert site.prune(keep=1)
    assert "removes 3 restore points from before" in listed()
    assert "can't be restored" not in listed()
    del site.store.contents[points[0].name]
    assert "1 restore point can't be restored" in listed()
