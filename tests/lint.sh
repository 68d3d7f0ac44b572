#!/usr/bin/env bash
# Lints and type-checks the Python, shell, JavaScript and workflow files that are not in tests/lint/exempt.txt.
# Checks the licences and sources of the Rust dependencies against deny.toml, and the sensor's objects against their source.
# Each tool runs in its pinned version, because others report other things. If that cannot be installed, its check is skipped, except under CI=true.
set -uo pipefail
cd "$(dirname "$0")/.." || exit

CACHE=$(realpath -m "${BERTH_CACHE:-${CARGO_TARGET_DIR:-target}}")
MODULES=$CACHE/node-linters/node_modules
status=0

unavailable() { tests/skip.sh "$@" || status=1; }

# `check PATTERN COMMAND...`: runs the command on the files that match a Perl regular expression.
check() {
    local file files=()
    while IFS= read -r file; do
        [ ! -f "$file" ] || files+=("$file")
    done < <(grep -vxFf tests/lint/exempt.txt <<<"$sources" | grep -P "$1")
    echo "${2##*/}: ${#files[@]} files"
    [ ${#files[@]} = 0 ] || "${@:2}" "${files[@]}" || status=1
}

install_node_linters() (
    local folder=${MODULES%/*}
    command -v node >/dev/null && mkdir -p "$folder" && exec 9>"$folder.lock" && flock 9 || exit
    cmp -s tests/lint/package-lock.json "$folder/installed" && exit
    cp tests/lint/package{,-lock}.json "$folder" && cd "$folder" &&
        npm ci --engine-strict --ignore-scripts --no-audit --no-fund --loglevel error >&2 && cp package-lock.json installed
)

# One file at a time, because separate scripts may have the same module name.
# shellcheck disable=SC2317,SC2329 # Called through `check`.
mypy() {
    printf '%s\0' "$@" | xargs -0 -n 1 "$venv/bin/mypy" --cache-dir "${CARGO_TARGET_DIR:-target}/mypy" \
        --disallow-untyped-defs --ignore-missing-imports --no-error-summary
}

# tsc also checks imported files, so errors in exempt files are filtered out.
# shellcheck disable=SC2317,SC2329 # Called through `check`.
tsc() {
    local output
    output=$("$MODULES/.bin/tsc" --allowJs --checkJs --noEmit --strict false --target esnext --module preserve --pretty false "$@") && return
    grep -q 'error TS' <<<"$output" || { echo "$output"; return 1; }
    ! grep 'error TS' <<<"$output" | grep -vFf <(sed 's/$/(/' tests/lint/exempt.txt)
}

tools/sensor.sh check || status=1

sources=$(git ls-files --cached --others --exclude-standard) || { unavailable "the lints of scripts need a Git repository"; exit "$status"; }

if venv=$(tools/venv.sh python-linters tests/lint/requirements.txt); then
    check '\.py$' "$venv/bin/ruff" check --quiet --no-cache
    check '^(?!(.*/)?tests/).*\.py$' mypy
    tools/prose.sh check || { echo "make fmt wraps the prose"; status=1; }
else
    unavailable "ruff and the other Python tools could not be installed; they need python3-venv"
fi

if shellcheck=$(tools/conda-program.sh shellcheck=0.11.0 shellcheck); then
    check '\.sh$' "$shellcheck" --external-sources
else
    unavailable "shellcheck needs its pinned version on PATH, or micromamba"
fi

if actionlint=$(tools/conda-program.sh actionlint=1.7.12 actionlint); then
    check '^(\.github/workflows|deploy/examples/github-actions)/.*\.yml$' "$actionlint" -shellcheck "${shellcheck:-}"
else
    unavailable "actionlint needs its pinned version on PATH, or micromamba"
fi

# Advisories are left to `make advisories`: they need the network, and change without a change to the code.
if deny=$(tools/conda-program.sh cargo-deny=0.19.0 cargo-deny); then
    "$deny" --locked check --allow duplicate licenses bans sources || status=1
else
    unavailable "cargo-deny needs its pinned version on PATH, or micromamba"
fi

if install_node_linters; then
    NODE_PATH=$MODULES check '\.[cm]?js$' "$MODULES/.bin/eslint" --config tests/lint/eslint.config.cjs --max-warnings 0
    check '^controller/console/.*\.js$' tsc
else
    unavailable "ESLint and tsc could not be installed; they need npm and Node.js 26"
fi
exit "$status"
