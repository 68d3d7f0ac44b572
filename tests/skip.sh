#!/usr/bin/env bash
# `skip.sh REASON`: reports a check that cannot run here, also in the summary of `make test`. Fails under CI=true.
[ "${CI:-}" != true ] || { echo "CI may skip nothing, but $*" >&2; exit 1; }
echo "skipped: $*" | tee --append "${BERTH_SKIP_LIST:-/dev/null}" >&2
