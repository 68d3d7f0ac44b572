"""Runs a command in a terminal of 100 columns, and prints all that it shows there, without escape sequences.

The command reads this script's input as keys."""

import fcntl
import os
import pty
import re
import struct
import sys
import termios

pid, terminal = pty.fork()
if pid == 0:
    fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack("HHHH", 40, 100, 0, 0))
    os.environ.pop("NO_COLOR", None)
    os.environ["TERM"] = "xterm"
    os.execvp(sys.argv[1], sys.argv[1:])

os.write(terminal, sys.stdin.buffer.read())
shown = b""
try:
    while piece := os.read(terminal, 65536):
        shown += piece
except OSError:
    pass  # Linux ends a terminal's output with EIO.
text = re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", shown.decode())
# A progress line is drawn ten times a second, each time with another spinner and time.
lines = (re.sub(r"^[\u2800-\u28ff] (.*) \d+[sm]$", r"\1", line.rstrip()) for line in text.splitlines())
print("\n".join(dict.fromkeys(lines)))
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
