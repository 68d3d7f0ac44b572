#!/usr/bin/env bash
# Writes manual pages out of what the programs say of themselves with `--help`:
#   manuals.sh PROGRAMS FOLDER    of all programs in one folder into man1 and man8 of the other
# `berth` has a page, and one for each of its commands with all that is below it.
set -euo pipefail
PROGRAMS=$1
FOLDER=$2

# Without the environment, whose values help shows, and in long lines. What roff would take for its own is escaped.
help_of() { env -i COLUMNS=1000 PATH="$PROGRAMS" "$@" --help | sed 's/\\/\\e/g; s/-/\\-/g; s/\([A-Z_]\)=\]/\1]/g; s/^\./\\\&./'; }

commands_of() { help_of "$@" | sed -n '/^\(Commands\|[A-Za-z]* commands\):$/,/^$/s/^  \([a-z][^ ]*\) .*/\1/p' | tr -d '\\'; }

# A text of help in roff. `part` is for what has a page together with others: its headings are smaller, and what is said
# once a page is left out.
roff() {
    awk -v part="${1:-}" '
        # A heading comes with the first line below it.
        function begin() {
            if (heading != "") print (part ? ".SS " heading : ".SH " toupper(heading))
            if (as_it_is) print ".nf"
            heading = ""
        }
        function end() { if (as_it_is && heading == "") print ".fi"; as_it_is = 0; heading = "" }
        function entry(text) {
            if (match(text, /  +/)) text = substr(text, 1, RSTART - 1) "\n" substr(text, RSTART + RLENGTH)
            print ".TP\n.B " text
        }
        /^ *$/                  { was_empty = 1; if (usage == 1) usage = 2; if (usage) next }
        !usage && /^Usage: /    { usage = 1; line = substr($0, 8); next }
        !usage                  { about = about (was_empty ? ".PP" : $0) "\n"; was_empty = 0; next }
        usage == 1              { sub(/^ +/, ""); line = line "\n.br\n" $0; next }
        usage == 2 {
            usage = 3
            if (part) print ".SH " part "\n.B " line "\n.PP\n" about
            else print ".SH SYNOPSIS\n.B " line "\n.SH DESCRIPTION\n" about
        }
        /^[A-Z][A-Za-z ]*:$/ {
            end()
            heading = substr($0, 1, length($0) - 1)
            is_skipped = part && /^Global/
            as_it_is = /^(Examples?|Exit codes|Start here):$/
            next
        }
        /^[^ ]/                 { end(); if (was_empty) print ".PP"; is_skipped = 0; was_empty = 0; print; next }
        is_skipped || (part && /^ +\\-h, /) { is_help = 1; next }
        is_help && /^ +Print help/ { next }
                                { is_help = 0 }
        heading != ""           { begin() }
        as_it_is                { print; next }
        /^ ? ? ? ? ? ? ?[^ ]/   { sub(/^ +/, ""); entry($0); next }
                                { sub(/^ +/, ""); if (/^\\- / || was_item) print ".br"; was_item = /^\\- /; print }
        END                     { end() }'
}

parts() {
    local command
    for command in $(commands_of "$@"); do
        help_of "$@" "$command" | roff "$* $command"
        parts "$@" "$command"
    done
}

# `page SECTION PROGRAM [COMMAND]`
page() {
    local section=$1 name
    shift
    name=$(IFS=-; echo "$*")
    mkdir -p "$FOLDER/man$section"
    {
        printf '.TH %s %s "" "%s" Berth\n.ad l\n.nh\n.SH NAME\n' "${name^^}" "$section" "$("$PROGRAMS/$1" --version)"
        # What is said in one line is the first of the short help.
        printf '%s \\- %s\n' "${name//-/\\-}" "$(env -i PATH="$PROGRAMS" "$@" -h | sed 's/\.$//; q')"
        help_of "$@" | roff
        [ $# = 1 ] || parts "$@"
    } >"$FOLDER/man$section/$name.$section"
}

page 1 berth
for command in $(commands_of berth); do page 1 berth "$command"; done
printf '.SH SEE ALSO\n%s\n' "$(commands_of berth | sed 's/.*/.BR berth\\-& (1),/; $s/,$//')" >>"$FOLDER/man1/berth.1"
for program in "$PROGRAMS"/berth-*; do page 8 "${program##*/}"; done
