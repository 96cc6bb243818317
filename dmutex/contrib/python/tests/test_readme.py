"""Runs the programs of README.md as they are."""

import re
import subprocess

from conftest import examples, is_free

LOCK, CHECK, JOB, LEADER, FOLLOWER, OTHERS, _ = examples()  # servers.py runs the last one.


def output(process):
    text, _ = process.communicate(timeout=60)
    assert process.returncode == 0
    return text


def await_line(process, prefix):
    assert any(line.startswith(prefix) for line in process.stdout)


def test_locks(python):
    assert re.fullmatch(r"working with the fencing token \d+\n", output(python(LOCK)))
    assert output(python(CHECK)) == "billing ada\nbilling bob\n"
    assert re.fullmatch(r"reading\nslot \d\ninvoice 1\nrefreshing .*\n", output(python(OTHERS)))


def test_job(python):
    machines = [python(JOB.replace('"daily"', '"ever"')) for _ in range(3)]  # Midnight may pass.
    assert sorted(output(m)[:7] for m in machines) == ["sending", "the rep", "the rep"]
    assert output(python(JOB.replace('"report"', '"daily report"'))) == "sending the report\n"


def test_leader(python, program, force):
    follower = python(FOLLOWER)
    assert follower.stdout.readline() == "the leader is nobody\n"
    first = python(LEADER)
    await_line(first, "leading")
    assert follower.stdout.readline().endswith(":8080\n")

    force("scheduler")
    await_line(first, "elected")
    await_line(first, "leading")

    second = python(LEADER.replace("8080", "8081"))
    while not subprocess.check_output([program, "locks", "scheduler", "--json"]).count(b":8081"):
        assert second.poll() is None
    subprocess.run([program, "unlock", "scheduler"], check=True)
    await_line(second, "leading")
    assert any(line.endswith(":8081\n") for line in follower.stdout)

    for candidate in first, second:
        candidate.terminate()
        assert "elected" not in output(candidate)
    assert is_free("scheduler", timeout=10)
