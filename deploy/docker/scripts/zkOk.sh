#!/bin/bash
# A health check for containers: succeeds if the member answers `ruok`, even without a leader.
# Usage: zkOk.sh [PORT]
exec /corral word ruok ${1:+"127.0.0.1:$1"}
