"""Takes each port of the agent as soon as it is free, and prints its number."""

import contextlib
import socket
import time

taken = []
print("waiting", flush=True)
while True:
    for port in (7970, 7980, 7990):
        with contextlib.suppress(OSError):
            taken.append(socket.create_server(("0.0.0.0", port)))
            print(port, flush=True)
    time.sleep(0.001)
