# The steps of steps.go, with redis-py.
import sys, time, redis

holder, rival = (redis.Redis(host) for host in sys.argv[1:])

def say(step, call):
    try:
        result = call()
    except redis.RedisError as error:
        result = repr(error)
    print(f"redis-py {step}: {result}")

lock = holder.lock("k", timeout=2, blocking=False)
say("lock", lock.acquire)
say("lock while busy", rival.lock("k", timeout=2, blocking=False).acquire)
say("extend", lambda: lock.extend(0.5))
say("release by another", lambda: rival.lock("k").do_release(b"other"))
say("release", lock.release)
lock = rival.lock("k", timeout=0.3, blocking=False)
say("lock by the rival", lock.acquire)
time.sleep(0.6)
say("extend after expiry", lambda: lock.extend(1))
say("release after expiry", lock.release)
lock = holder.lock("k", blocking=False)
say("lock without a timeout", lock.acquire)
say("release it", lock.release)
