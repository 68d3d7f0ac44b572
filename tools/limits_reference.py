"""Reads the limits that users can reach from the constants in the `limits.rs` files.

Comments in those files choose the constants and their sections:

    //! Manual section: ECS.     in the module comment: lists every constant of the file
    // Manual section: ECS.      above a constant: lists it there, whatever the file says
    // Not in the manual.        above a constant: leaves it out

Only the first paragraph of a doc comment is shown, without its source. Its first clause names the limit.
"""

import ast
import operator
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]

CONSTANT = re.compile(r"^((?://(?!!).*\n|#\[.*\n)*)(?:pub\S* )?const (\w+):\s*([^=]+?)\s*=\s*([^;]+);", re.M)
OPERATORS: dict[type, Callable[[int, int], int]] = {
    ast.Add: operator.add,
    ast.Sub: operator.sub,
    ast.Mult: operator.mul,
    ast.Div: operator.floordiv,
    ast.LShift: operator.lshift,
}
MILLISECONDS = {"millis": 1, "secs": 1000, "mins": 60_000, "hours": 3_600_000}
SIZES = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")]
TIMES = [(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute"), (1000, "second"), (1, "millisecond")]


class LimitError(Exception):
    """A constant that belongs in the manual cannot be shown."""


@dataclass
class Constant:
    file: Path
    name: str
    type: str
    expression: str
    description: str
    section: str | None


def read_constants(file: Path) -> dict[str, Constant]:
    text = file.read_text()
    default = re.search(r"^//! Manual section: (.+)\.$", text, re.M)
    constants = {}
    for comments, name, kind, expression in CONSTANT.findall(text):
        marker = re.search(r"^// Manual section: (.+)\.$", comments, re.M) or default
        section = marker[1] if marker and "// Not in the manual." not in comments else None
        paragraph = "\n".join(re.findall(r"^/// ?(.*)", comments, re.M)).partition("\n\n")[0]
        constants[name] = Constant(file, name, kind, " ".join(expression.split()), " ".join(paragraph.split()), section)
    return constants


def find_constant(file: Path, path: str) -> Constant:
    """Resolves a name in `file`, or a path that starts with `crate::`."""
    *modules, name = path.split("::")
    if modules[:1] == ["crate"]:
        file = next(folder for folder in file.parents if folder.name == "src").joinpath(*modules[1:]).with_suffix(".rs")
    elif modules:
        raise LimitError(f"cannot resolve {path}")
    if not file.exists() or name not in (constants := read_constants(file)):
        raise LimitError(f"cannot resolve {path}")
    return constants[name]


def evaluate(file: Path, expression: str) -> int:
    """Evaluates integer arithmetic in Rust's syntax. A duration is returned in milliseconds.

    >>> evaluate(ROOT, "(256 << 10) - 26"), evaluate(ROOT, "Duration::from_secs(7 / 2 * 1_000)")
    (262118, 3000000)
    >>> evaluate(ROOT, "size_of::<u64>()")
    Traceback (most recent call last):
    limits_reference.LimitError: cannot evaluate `size_of::<u64>()`
    """
    failure = LimitError(f"cannot evaluate `{expression}`")

    def visit(node: ast.expr) -> int:
        match node:
            case ast.Constant(value=int(number)):
                return number
            case ast.BinOp(left=left, op=op, right=right) if type(op) in OPERATORS:
                return OPERATORS[type(op)](visit(left), visit(right))
            case ast.Call(func=ast.Attribute(value=ast.Name(id="Duration"), attr=method), args=[count]):
                if unit := MILLISECONDS.get(method.removeprefix("from_")):
                    return visit(count) * unit
            case ast.Name() | ast.Attribute():
                other = find_constant(file, ast.unparse(node).replace(".", "::"))
                return evaluate(other.file, other.expression)
        raise failure

    arithmetic = re.sub(r"^NonZero\w+::new\((.+?)\)\.expect\(.*\)$", r"\1", expression)
    try:
        return visit(ast.parse(arithmetic.replace("::", "."), mode="eval").body)
    except SyntaxError:
        raise failure from None


def with_unit(name: str, kind: str, number: int) -> str:
    """Formats a value in the largest unit that divides it. The constant's type or name gives the unit.

    >>> [with_unit("BODY_BYTES", "usize", size) for size in (1_000_000, 65_536, 3 << 19)]
    ['1,000,000 bytes', '64 KiB', '1,536 KiB']
    >>> with_unit("LOGS_MIB", "u64", 10_240), with_unit("AGE_SECONDS", "u32", 600), with_unit("LIFE", "Duration", 3_600_000)
    ('10 GiB', '10 minutes', '1 hour')
    >>> with_unit("NAME_LENGTH", "usize", 2_048), with_unit("RULES", "usize", 2_048)
    ('2,048 characters', '2,048')
    """
    words = name.split("_")
    if "BYTES" in words or words[-1] == "MIB":
        size = number << 20 if words[-1] == "MIB" else number
        factor, unit = next((pair for pair in SIZES if size % pair[0] == 0), (1, "bytes"))
        return f"{size // factor:,} {unit}{' per second' if name.endswith('_PER_SECOND') else ''}"
    if kind == "Duration" or words[-1] in ("SECONDS", "S", "MS"):
        time = number if kind == "Duration" or words[-1] == "MS" else number * 1000
        factor, unit = next(pair for pair in TIMES if time % pair[0] == 0)
        return f"{time // factor:,} {unit}{'' if time == factor else 's'}"
    return f"{number:,}{' characters' if words[-1] in ('LENGTH', 'CHARACTERS', 'CHARS') else ''}"


def value(constant: Constant) -> str:
    if constant.type.startswith("("):
        separator, parts = "; ", constant.expression[1:-1].split(",")
    else:
        separator, parts = " to ", constant.expression.split("..=")
    name = "BYTES" if re.match(r"The (maximum number of )?bytes ", constant.description) else constant.name
    return separator.join(with_unit(name, constant.type, evaluate(constant.file, part.strip())) for part in parts)


def row(constant: Constant) -> list[str]:
    """Returns the name, the value and the notes of a limit. A link to another constant becomes that constant's value."""
    if not constant.description:
        raise LimitError("it has no doc comment")
    text = re.sub(r" (Source\b|For the source).*", "", constant.description)
    text = re.sub(r"\[`([\w:]+)`\]", lambda link: value(find_constant(constant.file, link[1])), text)
    name, *rest = re.split(r"[.;] ", text, maxsplit=1)
    name = re.sub(r"^(The )?([Mm]aximum (?!and ))?", "", name).removesuffix(".")
    name, notes = (part[:1].upper() + part[1:] for part in (name, "".join(rest)))
    return [name, value(constant), notes]


def rows_by_section() -> dict[str, list[list[str]]]:
    """Returns the sections in alphabetical order. In each, the model's quotas come first."""
    sections: dict[str, list[list[str]]] = {}
    files = [file for crate in ("*", "crates/*", "model/*", "controller/*") for file in ROOT.glob(f"{crate}/src/**/limits.rs")]
    for file in sorted(files, key=lambda file: (not file.is_relative_to(ROOT / "model"), file)):
        for constant in read_constants(file).values():
            try:
                if constant.section:
                    sections.setdefault(constant.section, []).append(row(constant))
            except LimitError as error:
                raise LimitError(f"{file.relative_to(ROOT)}: {constant.name}: {error}") from None
    return dict(sorted(sections.items(), key=lambda section: section[0].lower()))
