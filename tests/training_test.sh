#!/usr/bin/env bash
# Sends a little of the traffic with which `make release` profiles the proxy, so that a change cannot break it unnoticed.
set -euo pipefail
cd "$(dirname "$0")/.."
BIN=${BERTH_BIN_DIR:-${CARGO_TARGET_DIR:-target}/debug}
hash h2load openssl || exec tests/skip.sh "training_test.sh needs h2load and openssl"
python=$(tools/aws-clients.sh)/bin/python || exec tests/skip.sh "training_test.sh needs the AWS clients (python3-venv)"
# The training must ignore the caller's cluster.
AWS_PROFILE=missing BERTH_PROFILE=missing "$python" tools/release/train.py "$BIN" "$BIN/berth-proxy" 200
