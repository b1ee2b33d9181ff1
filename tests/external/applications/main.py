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
# The argument of `install.sh` for each name on the command line.
PACKAGES = {name: driver.package for name, driver in APPLICATIONS.items()} | {ZUUL_TESTS: "zuul"}

# The incidents of one fault by their names, or why there are none to compare.
Outcome = dict[str, int] | str

# The shell is the first process of the namespace, and reaps the orphans that Patroni waits for. Java
# needs a host name that resolves.
NAMESPACES = ["unshare", "--net", "--uts", "--ipc", "--pid", "--mount-proc", "--kill-child"]
INIT = ["bash", "-c", 'hostname localhost && "$@"; exit', "init"]


def run_isolated(script: list[str], server: str, folder: Path) -> list[Any]:
    """Runs a script in namespaces of its own, and returns the lines of JSON that it has printed."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    limit = ["timeout", "--foreground", "--signal", "KILL", str(TRIAL_SECONDS_MAX)]
    with open(folder / "trial.log", "w") as log:
        command = [*limit, *NAMESPACES, *INIT, sys.executable, "-B", *script, server, str(folder)]
        ended = subprocess.run(command, stdout=subprocess.PIPE, stderr=log, check=False)
    return [json.loads(line) for line in ended.stdout.splitlines()]


def run_with_both_servers(name: str, script: list[str], output: Path) -> list[list[Any]]:
    """Both runs take place at the same time, so that other work on the machine disturbs them alike."""
    with ThreadPoolExecutor() as pool:
        return list(pool.map(lambda it: run_isolated(script, it, output / f"{name}.{it}"), SERVERS))


def run_trials(name: str, output: Path) -> list[list[Outcome]]:
    """Returns an outcome for each server and row."""
    trials = run_with_both_servers(name, [str(Path(__file__).with_name("trial.py")), name], output)
    for server, outcomes in zip(SERVERS, trials):
        outcomes += [f"no result, see {name}.{server}/trial.log"] * (len(ROWS) - len(outcomes))
    return trials


def shortcomings(corral: Outcome, zookeeper: Outcome, uncompared: tuple[str, ...]) -> list[str]:
    """Lists why a row fails. Without a result of the control, nothing is proven."""
    if isinstance(corral, str) or isinstance(zookeeper, str):
        return ["a failed check"]
    more = [name for name, count in corral.items() if count > zookeeper.get(name, 0)]
    return [f"more {name}" for name in more if name not in uncompared]


def cell(row: str, outcome: Outcome) -> str:
    """What the application has noticed with one server."""
    if isinstance(outcome, str):
        return f"**{outcome}**"
    if row == OWN_FAILOVER:
        return "another node takes over"
    return ", ".join(f"{name}: {count}" for name, count in outcome.items()) or "nothing"


def print_figures(name: str, output: Path) -> None:
    """Prints what an application has measured, if both of its trials have come that far."""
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
    """Returns the exit code."""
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
