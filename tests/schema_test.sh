#!/usr/bin/env bash
# Checks that code generated from the schemas of earlier releases still compiles and works, and that the gRPC reference is current.
# With --write or BERTH_UPDATE=1, it rewrites the reference.
set -euo pipefail
cd "$(dirname "$0")/.."
if ! buf=$(tools/conda-program.sh buf=1.66.0 buf); then
    [ $# = 0 ] || exit 1
    exec tests/skip.sh "schema_test.sh needs the pinned version of buf on PATH, or micromamba"
fi
# Marking a method as idempotent changes neither the wire nor the stubs that protoc's gRPC plugins write.
RULES='{"version": "v2", "breaking": {"use": ["FILE"], "except": ["RPC_SAME_IDEMPOTENCY_LEVEL"]}}'
BASELINES=("$PWD"/tests/fixtures/schema-*.binpb.gz)
breaking() (cd "$1" && "$buf" breaking --config "$RULES" --against "$2")
reference() { "$buf" build proto --exclude-imports --output '-#format=json' | python3 tools/api_reference.py; }

if [ "${1:-}" = --write ] || [ -n "${BERTH_UPDATE:-}" ]; then reference >docs/reference/grpc.md; fi
reference | cmp -s - docs/reference/grpc.md || { echo "docs/reference/grpc.md is outdated: run \`make reference\`" >&2; exit 1; }
for baseline in "${BASELINES[@]}"; do breaking proto "$baseline"; done

# The check must notice a changed type.
changed=$(mktemp -d)
trap 'rm -rf "$changed"' EXIT
cp -r proto/berth "$changed"
sed -i 's/int32 desired_count/string desired_count/' "$changed/berth/ecs/v1/service.proto"
for baseline in "${BASELINES[@]}"; do grep -q 'desired_count.*changed type' <(breaking "$changed" "$baseline"); done
