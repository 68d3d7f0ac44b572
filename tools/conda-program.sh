#!/usr/bin/env bash
# Prints the path of a program that tests need. Unless PATH has that version, installs it from conda-forge into the build cache:
#   conda-program.sh PACKAGE=VERSION PROGRAM
# Installing needs micromamba, mamba or conda.
set -euo pipefail
[ $# = 2 ] || { sed -n '2,4p' "$0" >&2; exit 2; }
PACKAGE=$1
PROGRAM=$2

# SeaweedFS has only a subcommand for its version.
version() { { "$PROGRAM" --version || "$PROGRAM" version; } 2>&1 </dev/null | grep -oE '[0-9]+(\.[0-9]+)+'; }
if command -v "$PROGRAM" >/dev/null && grep -qxF "${PACKAGE#*=}" <(version); then
    command -v "$PROGRAM"
    exit
fi

cd "$(dirname "$0")/.."
FOLDER=$(realpath -m "${BERTH_CACHE:-${CARGO_TARGET_DIR:-target}}/conda-${PACKAGE/=/-}")
mkdir -p "$(dirname "$FOLDER")"
# Several tests may run this at once: one installs, the others wait.
exec 9>"$FOLDER.lock"
flock 9
if [ ! -e "$FOLDER/installed" ]; then
    conda=$(command -v micromamba || command -v mamba || command -v conda) || {
        echo "conda-program.sh: ${PACKAGE/=/ } is not on PATH, and there is no micromamba, mamba or conda to install it" >&2
        exit 1
    }
    rm -rf "$FOLDER"
    timeout 600 "$conda" create --yes --quiet --prefix "$FOLDER" --override-channels --channel conda-forge "$PACKAGE" >&2
    touch "$FOLDER/installed"
fi
# The plugins of Docker and OpenTofu, and the C library of a sysroot, are installed outside bin.
found=$(find -L "$FOLDER/bin" "$FOLDER/libexec" "$FOLDER/lib" "$FOLDER/plugins" "$FOLDER"/*/sysroot/lib64 -type f -name "$PROGRAM" -executable -print -quit 2>/dev/null || true)
[ -n "$found" ] || { echo "conda-program.sh: the package $PACKAGE has no binary $PROGRAM" >&2; exit 1; }
echo "$found"
