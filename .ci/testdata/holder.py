"""Holds a lock until /run/done exists, and fails if the lock is lost before that."""

import os
import time

import dmutex

with dmutex.lock("python", label="job-of-h1"):
    while not os.path.exists("/run/done"):
        time.sleep(0.1)
