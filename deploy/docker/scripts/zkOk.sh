#!/bin/bash
# Succeeds if the member answers, also without a leader. Usage: zkOk.sh [PORT]
exec /corral word ruok ${1:+"127.0.0.1:$1"}
