"""Provides the checks and waits that trials and drivers use. A failure ends the trial."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

# Only a failing trial waits this long, so the timeout can be generous.
WAIT_SECONDS_MAX = 180


class CheckFailed(Exception):
    """An application has lost work, has two active nodes, or has not recovered."""


def require(holds: object, failure: str) -> None:
    """Ends the trial unless the condition holds."""
    if not holds:
        raise CheckFailed(failure)


def wait_until(expected: str, probe: Callable[[], T | None]) -> T:
    """Polls the probe, and returns its first truthy result. Retries if a node does not answer yet."""
    end = time.monotonic() + WAIT_SECONDS_MAX
    last_error = ""

    while time.monotonic() < end:
        try:
            if result := probe():
                return result
        except OSError as error:
            last_error = f" (last error: {error})"
        time.sleep(0.5)
    raise CheckFailed(f"not within {WAIT_SECONDS_MAX} s: {expected}{last_error}")
