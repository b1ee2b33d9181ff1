"""Runs modules of Zuul's tests, and prints a line of JSON with the outcome and time of each test.

    zuul_test_runner.py MODULE...

zuul_tests.py starts it. All other output goes to standard error, including the logs of failed tests.
"""

import json
import os
import sys
import time
import unittest
from collections.abc import Iterator
from importlib import import_module


def cases(suite: unittest.TestSuite) -> Iterator[unittest.TestCase]:
    """Yields the tests in a suite and in its nested suites."""
    for item in suite:
        yield from cases(item) if isinstance(item, unittest.TestSuite) else [item]


def finish_callbacks_before_teardown(test: unittest.TestCase) -> None:
    """Avoids a race in Zuul's tests, which close their session while a watch callback is running.

    A request that the callback sends after `closeSession` gets no reply from any server, and the
    resulting traceback in the log fails the test.
    """
    tear_down = test.tearDown

    def wait_and_tear_down() -> None:
        if kazoo := test.zk_client.client:
            kazoo.handler.callback_queue.join()
        tear_down()

    test.tearDown = wait_and_tear_down


def run(test: unittest.TestCase) -> str:
    """Returns the outcome. `wasSuccessful` alone would count a skipped test as passed."""
    result = unittest.TestResult()
    finish_callbacks_before_teardown(test)
    test.run(result)
    for _, details in result.errors + result.failures + result.skipped + result.expectedFailures:
        print(test.id(), details, sep="\n")

    if result.skipped:
        return "skipped"
    return "passed" if result.wasSuccessful() and not result.expectedFailures else "failed"


def main() -> None:
    """Runs the modules given on the command line."""
    results, sys.stdout = sys.stdout, sys.stderr
    for module in sys.argv[1:]:
        for test in cases(unittest.defaultTestLoader.loadTestsFromModule(import_module(module))):
            start = time.monotonic()
            outcome = run(test)
            line = {"test": test.id(), "outcome": outcome, "seconds": time.monotonic() - start}
            print(json.dumps(line), file=results, flush=True)
            print(f"{test.id()} {outcome} after {line['seconds']:.2f} s", flush=True)

    # A failed test can leave threads behind, for which a normal exit would wait.
    os._exit(0)


if __name__ == "__main__":
    main()
