"""500 waiters on a quarter of a core. ".ci/long python-crowd" runs this file, which needs root."""

import os
import tempfile
from pathlib import Path

import pytest
from servers import redis_port, serve  # noqa: F401 (fixtures)

CROWD = """
    import asyncio, redis.asyncio, resource
    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))
    with open({procs!r}, "w") as file:
        file.write(str(os.getpid()))
    inside, served = [], []
    async def work(lock):
        async with lock(name):
            inside.append(1)
            await asyncio.sleep(0.01)
            assert inside.pop() and not inside
            served.append(1)
    async def main():
        lock = {lock}
        began, cpu = time.monotonic(), time.process_time()
        await asyncio.wait([asyncio.create_task(work(lock)) for _ in range(500)], timeout=120)
        print(f"{{len(served)}} of 500 served in {{time.monotonic() - began:.1f}} s, "
              f"with {{time.process_time() - cpu:.1f}} s of CPU time")
        os._exit(0)
    asyncio.run(main())
"""


@pytest.fixture
def quarter_core():
    """Return the file that moves a process into a new cgroup of version 1 or 2."""
    root = Path("/sys/fs/cgroup")
    is_old = (root / "cpu/cpu.cfs_quota_us").exists()
    group = Path(tempfile.mkdtemp(prefix="dmutex-test", dir=root / "cpu" if is_old else root))
    try:
        (group / ("cpu.cfs_quota_us" if is_old else "cpu.max")).write_text("25000")  # Of 100 ms.
        yield str(group / "cgroup.procs")
    finally:
        os.rmdir(group)


def test_all_waiters_are_served(quarter_core, python, redis_port):
    results = {}
    for library, lock in ("dmutex", "dmutex.lock"), ("redis-py", f"redis.asyncio.Redis(port={redis_port}).lock"):
        results[library], _ = python(CROWD.format(procs=quarter_core, lock=lock)).communicate(timeout=200)
        print(f"{library:9}", results[library], end="")
    assert results["dmutex"].startswith("500 of 500")
    assert " of 500" in results["redis-py"]
