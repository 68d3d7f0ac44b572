# Summarises the failed tests in the output of `cargo test`: at most 25 lines for each. The panic messages come last, because
# CI keeps only the end of the output.
function short(line) { return "    " substr(line, 1, 300) "\n" }

/^---- .* stdout ----$/ { name = $2; names[++count] = name; part = "output"; next }
/^(failures:|test result:)/ { name = "" }
# Subprocesses and the watchdog write past the test framework.
name == "" { if (/^[A-Za-z_.]*(Error|Exception): | hangs: it was given |\(signal: [0-9]+/) other[++others] = short($0); next }
/^$|^note: run with `RUST_BACKTRACE/ { next }
# Backtraces would crowd out the message.
/^[Ss]tack backtrace:|^ +[0-9]+: [A-Za-z_<]|^ +at [.\/]|^note: Some details are omitted/ { next }
/^--- the end of the log of / { part = "log"; member = $8; next }
/^thread .* panicked at / && part == "output" { part = "panic" }
part == "panic" && ++panic_lines[name] <= 4 { message[name] = message[name] short($0); next }
# A script names the failed assertion at the end of its output.
part == "panic" { rest[name, ++rest_lines[name]] = short($0); next }
part == "output" { context[name, ++lines[name]] = short($0) }
part == "log" && / (WARN|ERROR) |leader epoch started/ { context[name, ++lines[name]] = short(member " " substr($0, 12)) }

END {
    for (i = 1; i <= count; i++) {
        name = names[i]
        if (lines[name] || rest_lines[name]) printf "\n== context of %s\n", name
        for (j = (lines[name] > 10 ? lines[name] - 9 : 1); j <= lines[name]; j++) printf "%s", context[name, j]
        if (rest_lines[name]) print "    [the end of the panic message]"
        for (j = (rest_lines[name] > 10 ? rest_lines[name] - 9 : 1); j <= rest_lines[name]; j++) printf "%s", rest[name, j]
    }
    if (others) print "\n== errors outside the captured output"
    for (i = (others > 3 ? others - 2 : 1); i <= others; i++) printf "%s", other[i]
    for (i = 1; i <= count; i++) printf "== failed: %s\n%s", names[i], message[names[i]]
}
