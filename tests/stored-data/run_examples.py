"""usage: run_examples.py PROGRAMS DATA

Runs the example programs and quorate-admin from the build directory PROGRAMS, and leaves their directories in DATA. The
tests of each example read its directories back, and src/raft_restores.rs reads those of quorate-admin.
"""

import json
import re
import resource
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

PROGRAMS, DATA = (Path(argument).resolve() for argument in sys.argv[1:])
READY = re.compile(r"(?:listening on 127.0.0.1:|redis-cli -p )(\d+)")


def run(program: str, *arguments: str | Path, stdin: str = "") -> str:
    command = [PROGRAMS / "examples" / program, *arguments]
    return subprocess.run(command, input=stdin, stdout=subprocess.PIPE, text=True, check=True, timeout=120).stdout


@contextmanager
def serving(program: str, *arguments: str | Path) -> Iterator[str]:
    """Runs a server on loopback, and yields its address once it is ready."""
    command = [PROGRAMS / "examples" / program, *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout
        try:
            yield next(f"127.0.0.1:{ready[1]}" for ready in map(READY.match, server.stdout) if ready)
        finally:
            server.terminate()
            server.communicate()


def eventually(attempt: Callable[[], bool]) -> None:
    for _ in range(120):
        try:
            if attempt():
                return
        except subprocess.CalledProcessError:
            pass
        time.sleep(0.5)
    sys.exit("the example did not reach the expected state")


def orders() -> None:
    """Orders 1 to 3 are charged but still queued. Order 4 is queued, and in no view."""
    data, saved = DATA / "orders", DATA / "saved-queue"

    def place(*numbers: int) -> None:
        requests = (json.dumps({"order": f"order-{n}", "customer": "ada", "cents": 100 * n}) for n in numbers)
        run("orders", "run", "service", "--data", data, stdin="\n".join(requests))

    place(1, 2, 3)
    shutil.copytree(data / "queue", saved)
    run("orders", "run", "--data", data)
    # Loses the acknowledgements, so that only the inbox prevents second charges.
    shutil.rmtree(data / "queue")
    saved.rename(data / "queue")
    place(4)


def sharded() -> None:
    """Three nodes, with a range that has taken a snapshot and then split."""
    with ExitStack() as nodes:

        def node(id: str, *start: str) -> str:
            place: list[str | Path] = ["--id", id, "--listen", "127.0.0.1:0", "--data", DATA / "sharded" / f"node-{id}"]
            return nodes.enter_context(serving("sharded", "node", *place, "--range-bytes", "65536", *start))

        def client(*request: str) -> str:
            return run("sharded", "client", address, *request)

        (DATA / "sharded").mkdir()
        address = node("1", "--bootstrap")
        node("2", "--join", address)
        node("3", "--join", address)
        eventually(lambda: "1 on node 3" in client("status"))
        client("put", "early", "in the snapshot")
        # A range takes a snapshot after 1 MiB of commands.
        for _ in range(40):
            client("put", "deleted", "x" * 30_000)
        client("delete", "deleted")
        for n in range(8):
            client("put", f"key-{n}", str(n) * 9_000)
        eventually(lambda: "2 on node 3" in client("status"))
        client("put", "late", "in the log")


def cluster() -> None:
    """One node, with a version 2 snapshot and later commands. A restore is the cheapest way to a snapshot."""
    data, backup = DATA / "cluster", DATA / "cluster.backup"

    def send(address: str, *commands: str) -> None:
        host, port = address.split(":")
        with socket.create_connection((host, int(port)), timeout=60) as connection, connection.makefile("rw") as redis:
            for command in commands:
                print(command, file=redis, flush=True)
                reply = redis.readline()
                assert reply[0] in "+:", f"{command}: {reply}"

    with serving("cluster", "--nodes", "1", "--dir", data) as address:
        send(address, "SET plain one", "SET expiring two PXAT 32000000000000", "SET deleted old")
        run("cluster", "admin", "--at", address, "backup", backup)
    shutil.rmtree(data / "node-1")
    run("cluster", "restore", "--id", "1", "--dir", data / "node-1", backup)
    backup.unlink()
    with serving("cluster", "--dir", data) as address:
        send(address, "DEL deleted", "SET late three PXAT 33000000000000", "INCRBY counter 4")
        send(address, "PEXPIREAT counter 34000000000000", "APPEND plain !")
    assert "\nchecksum=" in (data / "cluster").read_text()


def restores() -> None:
    """Two restores of raft.backup, each with its marker file. One has finished, and the other was interrupted."""

    def restore(log: Path) -> list[str | Path]:
        return [PROGRAMS / "quorate-admin", "restore", DATA / "raft.backup", log, "--node", "1", "--yes"]

    def end_at_first_write() -> None:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0))

    log = DATA / "admin-restored/log"
    subprocess.run(restore(log), check=True, timeout=120)
    assert (log / "raft-restored").exists()

    log = DATA / "admin-interrupted/log"
    subprocess.run(restore(log), capture_output=True, preexec_fn=end_at_first_write, check=False, timeout=120)
    assert (log / "raft-restoring-0").exists()


orders()
sharded()
cluster()
restores()
