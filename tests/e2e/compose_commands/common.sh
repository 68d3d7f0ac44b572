# shellcheck shell=bash
# Moves to an empty folder, puts BIN on PATH, and defines the checks. A failed check fails the script at its end.
set -uo pipefail
PATH=$BIN:$PATH
FOLDER=$(mktemp -d)
cd "$FOLDER" || exit
exec </dev/null
status=0
trap 'status=$?; ! cat "$FOLDER/failed" >&2 2>/dev/null || status=1; rm -rf "$FOLDER"; exit $status' EXIT

fail() { echo "FAILED: $*" >>"$FOLDER/failed"; }
compose() { timeout 150 berth compose "$@"; }
ok() { "$@" >&2 || { fail "$*"; exit 1; }; }

# `prints TEXT COMMAND...`: it succeeds with this output, whose lines are joined by spaces.
prints() {
    local output
    if ! output=$("${@:2}" | paste -sd ' ') || [ "$output" != "$1" ]; then fail "${*:2}: '$output' instead of '$1'"; fi
}

# `says CODE PATTERN COMMAND...`: it exits with this code, and a line of its output or its messages matches.
says() {
    local output code=0
    output=$("${@:3}" 2>&1) || code=$?
    if [ $code != "$1" ] || ! grep -Eq -- "$2" <<<"$output"; then fail "${*:3}: expected $1 and '$2', got $code: $output"; fi
}

# `key ROLE CLUSTER` creates a key, and `as KEY COMMAND...` runs a command with it.
key() { berth key create --role "$1" --cluster "$2" -o json | grep -oP '"(accessKeyId|secretAccessKey)": *"\K[^"]+' | paste -sd ' '; }
as() { BERTH_ACCESS_KEY_ID=${1% *} BERTH_SECRET_ACCESS_KEY=${1#* } "${@:2}"; }
