"""How a leader and a job end. cmd/tests/conformance has what all clients share."""

import re
import subprocess
import sys
import time

import pytest
from conftest import is_free

import dmutex


def test_a_leader_raises_the_error_of_its_term(name):
    for work, error in (lambda _: 1 / 0, ZeroDivisionError), (lambda _: (yield), TypeError):
        with pytest.raises(error):
            dmutex.lead(name, work)
        assert is_free(name)


def test_a_leader_discards_its_error_after_its_term(name, program):
    errors = []

    def work(lease):
        if len(errors) == 2:
            return
        flags = ["--force", "--yes"] if errors else []
        unlock = subprocess.Popen([program, "unlock", name, *flags])
        try:
            while True:
                lease.check()
                time.sleep(0.01)
        except dmutex.LockError as error:
            errors.append((error.code, unlock))
            raise

    dmutex.lead(name, work)
    assert [code for code, _ in errors] == ["canceled", "not_held"]
    for _, unlock in errors:
        unlock.wait()


def test_a_job_that_is_asked_to_stop_can_save_its_progress(name, program):
    def job(lease):
        unlocks.append(subprocess.Popen([program, "unlock", name]))
        lease.step_down.wait()
        lease.set("halfway")

    unlocks = []
    with pytest.raises(dmutex.LockError, match="asked to stop") as raised:
        dmutex.once(name, "ever", job)
    assert (raised.value.code, dmutex.peek(name), unlocks[0].wait()) == ("not_recorded", b"halfway", 0)


def test_max_hold_frees_the_lock_of_work_that_hangs(name):
    with pytest.raises(dmutex.LockNotOwnedError, match="max_hold") as raised, dmutex.lock(name, ttl=1, max_hold=0.2):
        assert is_free(name, timeout=10)
    assert raised.value.reason == "overdue"


@pytest.mark.parametrize("zone", ["Europe/Berlni", "JST-9", "/none", "asia/tokyo", "/etc/passwd"])
def test_a_time_zone_that_does_not_exist_is_refused(name, zone, monkeypatch):
    monkeypatch.setenv("TZ", zone)
    with pytest.raises(dmutex.LockError, match="cannot load the time zone"):
        dmutex.once(name, "daily", pytest.fail)
    assert dmutex.once(name, "daily UTC", id)


def test_a_default_label_has_none_of_the_arguments(tmp_path):
    text = "import dmutex, sys\nsys.argv.pop(0)\nwith dmutex.lock('named'): print(next(dmutex.watch('named'))[0].label)"
    (tmp_path / "named.py").write_text(text)
    for flags, label in (["named.py"], "named.py"), (["-m", "named"], "named"), (["-c", text], "python"):
        output = subprocess.check_output([sys.executable, *flags, "hunter2"], cwd=tmp_path, text=True)
        assert re.fullmatch(rf"{re.escape(label)}[0-9.]*\n", output)


def test_a_job_can_have_a_label(name):
    labels = []
    holders = (h for h in dmutex.watch(name) if h)
    assert dmutex.once(name, "ever", lambda _: labels.append(next(holders)[0].label), label="x")
    holders.close()
    assert labels == ["x"]
