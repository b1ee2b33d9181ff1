# The entry point of `make check-applications`, started by run.sh. For each application it runs
# trial.py twice: on Corral, and on ZooKeeper as the control. The docstring is the `--help` text.
"""Runs real applications through faults with Corral and with ZooKeeper 3.9.5, and prints a table.

Exits with 1 if an application counts more of any incident with Corral, or if a check fails with
either server. `zuul-tests` runs Zuul's own tests instead, and exits with 1 if one of them passes
only with ZooKeeper. The logs of each trial stay in the output folder.
"""

import argparse
import json
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import zuul_tests
from drivers import APPLICATIONS
from trial import FAULTS, FIGURES_FILE, OWN_FAILOVER

SERVERS = ("corral", "zookeeper")
ROWS = [*FAULTS, OWN_FAILOVER]
TRIAL_SECONDS_MAX = 1800

ZUUL_TESTS = "zuul-tests"
# Maps each name on the command line to its package in `install.sh`.
PACKAGES = {name: driver.package for name, driver in APPLICATIONS.items()} | {ZUUL_TESTS: "zuul"}

# The incident counts for one fault, or the reason why there is no result.
Outcome = dict[str, int] | str

# The shell is the namespace's init process, and reaps the orphans that Patroni waits for. Java
# needs a host name that resolves.
NAMESPACES = ["unshare", "--net", "--uts", "--ipc", "--pid", "--mount-proc", "--kill-child"]
INIT = ["bash", "-c", 'hostname localhost && "$@"; exit', "init"]


def run_isolated(script: list[str], server: str, directory: Path) -> list[Any]:
    """Runs a script in its own namespaces, and returns the JSON lines that it printed."""
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)

    limit = ["timeout", "--foreground", "--signal", "KILL", str(TRIAL_SECONDS_MAX)]
    with open(directory / "trial.log", "w") as log:
        command = [*limit, *NAMESPACES, *INIT, sys.executable, "-B", *script, server, str(directory)]
        ended = subprocess.run(command, stdout=subprocess.PIPE, stderr=log, check=False)
    return [json.loads(line) for line in ended.stdout.splitlines()]


def run_with_both_servers(name: str, script: list[str], output: Path) -> list[list[Any]]:
    """Runs a script on both servers concurrently, so that other load on the host affects both equally."""
    with ThreadPoolExecutor() as pool:
        return list(
            pool.map(lambda server: run_isolated(script, server, output / f"{name}.{server}"), SERVERS)
        )


def run_trials(name: str, output: Path) -> list[list[Outcome]]:
    """Returns an outcome for each server and row."""
    trials = run_with_both_servers(name, [str(Path(__file__).with_name("trial.py")), name], output)
    for server, outcomes in zip(SERVERS, trials):
        outcomes += [f"no result, see {name}.{server}/trial.log"] * (len(ROWS) - len(outcomes))
    return trials


def shortcomings(corral: Outcome, zookeeper: Outcome, uncompared: tuple[str, ...]) -> list[str]:
    """Lists the reasons why a row fails. A missing result on ZooKeeper is one: it proves nothing."""
    if isinstance(corral, str) or isinstance(zookeeper, str):
        return ["a failed check"]
    more = [name for name, count in corral.items() if count > zookeeper.get(name, 0)]
    return [f"more {name}" for name in more if name not in uncompared]


def cell(row: str, outcome: Outcome) -> str:
    """Formats the outcome on one server as a table cell."""
    if isinstance(outcome, str):
        return f"**{outcome}**"
    if row == OWN_FAILOVER:
        return "another node takes over"
    return ", ".join(f"{name}: {count}" for name, count in outcome.items()) or "nothing"


def print_figures(name: str, output: Path) -> None:
    """Prints an application's measurements, if both of its trials got far enough to take them."""
    files = [output / f"{name}.{server}" / FIGURES_FILE for server in SERVERS]
    if all(file.exists() for file in files):
        corral, zookeeper = (json.loads(file.read_text()) for file in files)
        for figure, value in corral.items():
            control = zookeeper[figure]
            both = f"Corral {value:.1f}, ZooKeeper {control:.1f}"
            print(f"{name}, {figure}: {both}, ratio {value / control:.3f}")


def check_faults(names: list[str], output: Path) -> bool:
    """Takes the applications through the faults, and prints the table. Returns whether all pass."""
    print("| application | fault | Corral | ZooKeeper | fails by |")
    print("|---|---|---|---|---|", flush=True)

    has_failed = False
    for name in names:
        for row, corral, zookeeper in zip(ROWS, *run_trials(name, output)):
            found = shortcomings(corral, zookeeper, APPLICATIONS[name].uncompared)
            has_failed |= bool(found)
            cells = [name, row, cell(row, corral), cell(row, zookeeper), ", ".join(found)]
            print("|", " | ".join(cells), "|", flush=True)

    print()
    for name in names:
        print_figures(name, output)
    return not has_failed


def main() -> int:
    """Runs the selected applications, and returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", help=f"some of {' '.join(PACKAGES)}; all by default")
    parser.add_argument("--output", type=Path, default=Path(), help="folder for the logs")
    parser.add_argument("--list-packages", action="store_true", help="only print what install.sh must get")
    arguments = parser.parse_args()

    names = arguments.names or list(PACKAGES)
    if unknown := set(names) - set(PACKAGES):
        parser.error(f"no application {' '.join(unknown)}; choose from {' '.join(PACKAGES)}")
    if arguments.list_packages:
        print(*{PACKAGES[name] for name in names})
        return 0

    output = arguments.output.resolve()
    has_passed = True
    if applications := [name for name in names if name in APPLICATIONS]:
        has_passed &= check_faults(applications, output)
    if ZUUL_TESTS in names:
        has_passed &= zuul_tests.compare(*run_with_both_servers(ZUUL_TESTS, [zuul_tests.__file__], output))
    return int(not has_passed)


if __name__ == "__main__":
    sys.exit(main())
