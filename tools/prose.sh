#!/usr/bin/env bash
# `prose.sh fmt` wraps the prose of the Markdown files, and `prose.sh check` fails if that would change one.
set -euo pipefail
cd "$(dirname "$0")/.."
venv=$(tools/venv.sh python-linters tests/lint/requirements.txt)
# Tests compare generated pages with what their generators write.
generated='^docs/reference/(cli|cloudformation-types|configuration|grpc|limits|operations|roles)\.md$'
git ls-files --cached --others --exclude-standard '*.md' ':!tests/fixtures' | grep -Ev "$generated" |
    xargs "$venv/bin/rumdl" "${1:?give fmt or check}" --quiet --config tests/lint/rumdl.toml
