"""Runs each fault against ZooKeeper 3.9.5 and Corral, and prints the table in Markdown.

Exits with 1 if Corral is worse in any row, beyond what its design costs. The logs and the result of
each trial stay in the output directory, so `--resume` can continue an interrupted table.
"""

# A row is one fault with the members that it hits (faults.py). A trial runs one row against one
# server with one session timeout, in a process of its own (trial.py).

import argparse
import json
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import astuple
from itertools import product
from pathlib import Path

from clients import SESSION_TIMEOUT
from faults import FAULT_SECONDS, FAULTS, ONE, ROWS
from trial import Result

SERVERS = ("corral", "zookeeper")

# The timeouts of the living clients, in seconds. The second is what Curator gets from a default server.
SESSION_TIMEOUTS = (SESSION_TIMEOUT, 40)

# A client with a long timeout leaves a member that cannot serve it after this time.
SYNC_LIMIT_SECONDS = 10.0

# A pause counts as longer from `factor * ZooKeeper's + seconds` on.
NOISE_FACTOR = 1.25
NOISE_SECONDS = 1.0

TRIAL_SECONDS_MAX = 300

# A dead client's lock may stay longer than with ZooKeeper by this, and by the time without a leader.
TWO_TICKS = 4.0

# Where the design makes Corral worse for the clients of the member that is hit. ../README.md
# explains each row. Their pause must still end well within a session timeout.
BY_DESIGN = ("outbound-closed.leader", "inbound-refused.follower")
PAUSE_BY_DESIGN_MAX = 7.0

# The headings of the fields of `Result`.
COLUMNS = (
    "pause of others, s",
    "of all, s",
    "dead lock of others, s",
    "of all, s",
    "no leader, s",
    "disconnects of others",
    "expired",
    "second holders",
    "lost writes",
)


def run_trial(server: str, row: str, timeout: int, output: Path, resumes: bool) -> Result | None:
    """Returns `None` if the ensemble has not started or not recovered."""
    directory = output / f"{row}.{timeout}.{server}"
    saved = directory / "result.json"
    if resumes and saved.exists():
        return Result(**json.loads(saved.read_bytes()))

    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)

    namespaces = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
    script = Path(__file__).with_name("trial.py")
    trial = [sys.executable, "-B", str(script), server, row, str(timeout), str(directory)]
    with open(directory / "trial.log", "w") as log:
        limit = ["timeout", "--foreground", "--signal", "KILL", str(TRIAL_SECONDS_MAX)]
        ended = subprocess.run([*limit, *namespaces, *trial], stdout=subprocess.PIPE, stderr=log, check=False)

    for disk in directory.glob("*/*-disk"):
        shutil.rmtree(disk)
    if ended.returncode != 0:
        return None
    saved.write_bytes(ended.stdout)
    return Result(**json.loads(ended.stdout))


def shortcomings(row: str, timeout: int, corral: Result | None, zookeeper: Result | None) -> list[str]:
    """Lists the ways in which Corral breaks its guarantees or is worse than ZooKeeper."""
    if corral is None:
        return ["no result"]

    name, target = row.rsplit(".", 1)
    pause_max = FAULTS[name].pause_max if target in ONE else None
    found = {
        "lost writes": corral.lost > 0,
        "expiries": corral.expired > 0,
        "second lock holder": corral.second_holders > 0,
        "others wait": pause_max is not None and corral.pause_of_others > pause_max,
    }

    if zookeeper is not None:
        others_max = NOISE_FACTOR * zookeeper.pause_of_others + NOISE_SECONDS
        all_max = NOISE_FACTOR * zookeeper.pause_of_all + NOISE_SECONDS
        all_max = max(all_max, PAUSE_BY_DESIGN_MAX) if row in BY_DESIGN else all_max
        if timeout > SESSION_TIMEOUT:
            all_max = zookeeper.pause_of_all + SYNC_LIMIT_SECONDS

        found["longer pause"] = corral.pause_of_others > others_max or corral.pause_of_all > all_max
        found["more disconnects"] = corral.disconnects > zookeeper.disconnects
        delay = corral.dead_lock_of_all - zookeeper.dead_lock_of_all
        found["later lock"] = delay > TWO_TICKS + corral.leaderless

    return [text for text, is_found in found.items() if is_found]


def cells(result: Result | None) -> list[str]:
    """The columns of one server."""
    if result is None:
        return ["?"] * len(COLUMNS)
    return [f"{value:.1f}" if isinstance(value, float) else str(value) for value in astuple(result)]


def main() -> int:
    """Returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", default="", help="a regular expression, such as `fsync.*leader`")
    parser.add_argument("--servers", nargs="+", choices=SERVERS, default=SERVERS)
    parser.add_argument("--timeouts", nargs="+", type=int, default=SESSION_TIMEOUTS, help="of sessions, in s")
    parser.add_argument("--jobs", type=int, default=2, help="trials that run at the same time")
    parser.add_argument("--output", type=Path, required=True, help="directory for the logs")
    parser.add_argument("--resume", action="store_true", help="keep the results that this directory has")
    arguments = parser.parse_args()

    rows = [row for row in ROWS if re.search(arguments.rows, row)]
    if not rows:
        parser.error(f"no row matches; the rows are {' '.join(ROWS)}")

    print(f"Each fault lasts {FAULT_SECONDS} s. Each cell is Corral / ZooKeeper; `?` is no result.\n")
    print("| fault | hits | session, s |", " | ".join(COLUMNS), "| worse |")
    print(f"|---|---|---:|{'---:|' * len(COLUMNS)}---|")

    is_worse = False
    output = arguments.output.resolve()
    with ThreadPoolExecutor(arguments.jobs) as pool:
        lines = list(product(rows, arguments.timeouts))
        trials = {
            (line, server): pool.submit(run_trial, server, *line, output, arguments.resume)
            for line in lines
            for server in arguments.servers
        }

        for line in lines:
            row, timeout = line
            results = {server: trials[line, server].result() for server in arguments.servers}
            corral, zookeeper = map(results.get, SERVERS)
            worse = shortcomings(row, timeout, corral, zookeeper) if "corral" in arguments.servers else []
            is_worse |= bool(worse)
            figures = [f"{own} / {peer}" for own, peer in zip(cells(corral), cells(zookeeper))]
            texts = [*row.rsplit(".", 1), str(timeout), *figures, ", ".join(worse)]
            print("|", " | ".join(texts), "|", flush=True)
    return int(is_worse)


if __name__ == "__main__":
    sys.exit(main())
