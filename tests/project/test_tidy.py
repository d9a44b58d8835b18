"""The rules of the house that a machine can check. Run by `make check`."""

import ast
import os
import re
from collections.abc import Iterator
from functools import cache
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import pytest

from barnabas.server.handlers import DECODED, RAW
from tests.project import sizes
from tests.support.paths import REPOSITORY

SOURCE = REPOSITORY / "src"
CODE_ROOTS = ("src", "tests", "tools", "benchmarks", "examples")

#: Folders of tests that belong to no single package.
ACROSS_PARTS = (
    "compare",
    "examples",
    "fuzz",
    "host/systems",
    "planted",
    "project",
    "project/alerts",
    "server/clients",
    "server/crashes",
    "server/hostile",
    "server/memory",
    "stored",
)

MAX_FUNCTION_LINES = 70
MAX_FILE_LINES = 650
"""Both limits count only code, so that no explanation is ever cut to meet them."""
MANY_FIELDS = 30

# Outside these, time, chance, files and tasks come through the ports.
WITHOUT_PORTS = ("barnabas/host/", "barnabas/testing/", "barnabas/connect/", "barnabas/console/")
BANNED_CALLS = frozenset(
    {
        "open",
        "os.urandom",
        "uuid.uuid1",
        "uuid.uuid4",
        "uuid4",
        "datetime.now",
        "datetime.utcnow",
        "datetime.datetime.now",
        "datetime.datetime.utcnow",
        "datetime.date.today",
        "asyncio.sleep",
    }
)
BANNED_MODULES = frozenset({"random", "secrets", "time"})
TASK_MAKERS = frozenset({"create_task", "ensure_future"})
OWNING_NAMES = re.compile(r"(group|tasks|owner)$")

# Modules that nothing imports: they are run (the console script and `python -m`), or for users.
#: Named in pyproject.toml, or run by name.
ENTRY_POINTS = frozenset(
    {
        "barnabas.cli.main",
        "barnabas.__main__",
        "barnabas.cli.scripts.__main__",
        "barnabas.admin",
        "barnabas.events",
        "barnabas.sync",
        "barnabas.connect.testing",
        "barnabas.testing.checkers.stores",
        "barnabas.testing.pytest_plugin",
    }
)


LOOKED_AT = (
    ast.ClassDef,
    ast.Call,
    ast.Expr,
    ast.Import,
    ast.ImportFrom,
    ast.Constant,
)

OPEN_END = re.compile(r"\b(?:TODO|FIXME|XXX|HACK)\b(?!\(#\d+\))")
THIS_FILE = Path(__file__).resolve()


def python_files(*roots: str) -> list[Path]:
    """All Python files below the given folders of the repository."""
    found: list[Path] = []
    for root in roots:
        for folder, inner, names in os.walk(REPOSITORY / root):
            inner[:] = sorted(set(inner) - {"node_modules"})  # npm may be at work there
            found.extend(Path(folder, name) for name in sorted(names) if name.endswith(".py"))
    return found


def parsed(path: Path) -> ast.Module:
    """The syntax tree of one file."""
    return ast.parse(path.read_text(encoding="utf-8"), str(path))


@cache
def nodes(path: Path) -> tuple[ast.AST, ...]:
    """What the rules look at in one file: one walk for all of them, and no tree stays in memory."""
    return tuple(node for node in ast.walk(parsed(path)) if isinstance(node, LOOKED_AT))


def where(path: Path, node: ast.AST | None = None) -> str:
    """`file:line`, as an editor understands it."""
    line = getattr(node, "lineno", 1)
    return f"{path.relative_to(REPOSITORY)}:{line}"


def dotted(node: ast.expr) -> str:
    """`a.b.c` for a chain of names; empty for anything else."""
    parts: list[str] = []
    while isinstance(node, ast.Attribute):
        parts.append(node.attr)
        node = node.value
    if not isinstance(node, ast.Name):
        return ""
    parts.append(node.id)
    return ".".join(reversed(parts))


def calls(path: Path) -> Iterator[tuple[ast.Call, str]]:
    """Each call of a name or of an attribute chain."""
    for node in nodes(path):
        if isinstance(node, ast.Call):
            name = dotted(node.func)
            if name:
                yield node, name


def source_files_behind_ports() -> list[Path]:
    """Source files that may touch the outside only through ports."""
    return [
        path
        for path in python_files("src")
        if not path.relative_to(SOURCE).as_posix().startswith(WITHOUT_PORTS)
    ]


def report(faults: list[str]) -> None:
    """Fail with one line per fault."""
    if faults:
        pytest.fail("\n" + "\n".join(faults), pytrace=False)


def test_files_and_functions_stay_within_the_line_limits() -> None:
    faults = []
    for path in python_files(*CODE_ROOTS):
        if sizes.is_generated(text := path.read_text(encoding="utf-8")):
            continue
        code = sizes.code_lines(text, tree := parsed(path))
        if len(code) > MAX_FILE_LINES:
            faults.append(f"{where(path)}: {len(code)} lines of code")
        for node in ast.walk(tree):
            is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
            if is_function and (lines := sizes.function_lines(node, code)) > MAX_FUNCTION_LINES:
                faults.append(f"{where(path, node)}: {node.name} has {lines} lines of code")
    report(faults)


def test_a_large_class_gains_a_field_only_with_a_reason() -> None:
    """Each field is state that any method may change, so a reader has to keep them all in mind."""
    listed = sizes.allowed_fields(THIS_FILE.with_name("large_classes.txt").read_text("utf-8"))
    found = {
        f"{module_name(path)}.{node.name}".removeprefix("barnabas."): fields
        for path in python_files("src")
        if not sizes.is_generated(path.read_text(encoding="utf-8"))
        for node in nodes(path)
        if isinstance(node, ast.ClassDef) and len(fields := sizes.fields(node)) >= MANY_FIELDS
    }
    report(
        [
            fault
            for name in sorted(found | listed)
            for fault in sizes.faults(
                name, found.get(name, set()), *listed.get(name, (MANY_FIELDS - 1, []))
            )
        ]
    )


def test_io_calls_go_through_ports() -> None:
    faults = []
    for path in source_files_behind_ports():
        in_cli = path.relative_to(SOURCE).parts[1] in ("cli", "launch", "container")
        for node, name in calls(path):
            if name == "open" and in_cli:  # a command reads the files that its user names
                continue
            if name in BANNED_CALLS or name.split(".")[0] in BANNED_MODULES:
                faults.append(f"{where(path, node)}: {name}()")
    report(faults)


def test_only_the_command_line_prints() -> None:
    faults: list[str] = []
    for path in python_files("src"):
        if path.relative_to(SOURCE).as_posix().startswith("barnabas/cli/"):
            continue
        faults.extend(
            f"{where(path, node)}: print()" for node, name in calls(path) if name == "print"
        )
    report(faults)


def test_loggers_and_tracebacks_come_from_the_telemetry_module() -> None:
    """Otherwise an error in the application's logging would be raised in the middle of our work."""
    faults = []
    for path in set(python_files("src")) - {SOURCE / "barnabas" / "telemetry.py"}:
        for node, name in calls(path):
            is_ours = name.endswith("getLogger") and re.search(
                "barnabas|__name__", ast.unparse(node)
            )
            if is_ours or name.endswith("format_exception"):
                faults.append(f"{where(path, node)}: {name}()")
    report(faults)


def test_every_task_has_an_owner() -> None:
    """A task whose handle is dropped may be collected while it runs, and its error is lost."""
    faults = []
    for path in python_files("src"):
        for node in nodes(path):
            if not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Call)):
                continue
            maker = node.value.func
            if not (isinstance(maker, ast.Attribute) and maker.attr in TASK_MAKERS):
                continue
            if not OWNING_NAMES.search(dotted(maker.value).lower()):
                faults.append(f"{where(path, node)}: task without an owner")
    report(faults)


def test_no_todo_comment_lacks_an_issue() -> None:
    faults = []
    for path in python_files(*CODE_ROOTS):
        if path == THIS_FILE:
            continue
        for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1):
            if OPEN_END.search(line):
                faults.append(f"{path.relative_to(REPOSITORY)}:{number}: {line.strip()}")
    report(faults)


def module_name(path: Path) -> str:
    """`barnabas.wire.codec` for a file below src/."""
    parts = list(path.relative_to(SOURCE).with_suffix("").parts)
    if parts[-1] == "__init__":
        parts.pop()
    return ".".join(parts)


def imported_modules(path: Path) -> set[str]:
    """Full names of all modules, and names in modules, that a file imports."""
    package = module_name(path).split(".")
    if path.name != "__init__.py":
        package.pop()
    names: set[str] = set()
    for node in nodes(path):
        if isinstance(node, ast.Import):
            names.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            prefix = package[: len(package) - node.level + 1] if node.level else []
            base = ".".join([*prefix, node.module] if node.module else prefix)
            names.add(base)
            names.update(f"{base}.{alias.name}" for alias in node.names)
    return names


def lazily_imported(path: Path) -> set[str]:
    """Module names in string constants: tables of lazy imports name their modules so."""
    return {
        node.value.partition(":")[0]
        for node in nodes(path)
        if isinstance(node, ast.Constant)
        and isinstance(node.value, str)
        and node.value.startswith("barnabas.")
    }


def test_every_module_is_used() -> None:
    files = python_files("src")
    used = {*ENTRY_POINTS, *RAW.values(), *DECODED.values()}
    for path in files:
        used |= imported_modules(path) | lazily_imported(path)
    faults = []
    for path in files:
        name = module_name(path)
        # Generated message modules are complete by design: one per message of the protocol.
        if (
            path.name != "__init__.py"
            and name not in used
            and not sizes.is_generated(path.read_text(encoding="utf-8"))
        ):
            faults.append(f"{where(path)}: imported by nobody")
    report(faults)


def import_cycles() -> list[set[str]]:
    """The groups of modules that import each other, counting annotations and late imports."""
    imports = {module_name(path): imported_modules(path) for path in python_files("src")}
    graph = {name: (found & imports.keys()) - {name} for name, found in imports.items()}
    groups = {name: {name} for name in graph}
    while True:
        try:
            TopologicalSorter(graph).prepare()
        except CycleError as error:
            first, *others = error.args[1][1:]
            for each in others:
                graph[first] |= graph.pop(each)
                groups[first] |= groups.pop(each)
            for name, found in graph.items():
                if not found.isdisjoint(others):
                    graph[name] = {first, *found} - {name, *others}
        else:
            return [each for each in groups.values() if len(each) > 1]


def test_there_is_no_new_import_cycle() -> None:
    lines = THIS_FILE.with_name("import_cycles.txt").read_text(encoding="utf-8").splitlines()
    known = [{f"barnabas.{name}".rstrip(".") for name in line.split()} for line in lines[1:]]
    new = [cycle for cycle in import_cycles() if not any(cycle <= each for each in known)]
    report([f"these modules import each other: {' '.join(sorted(each))}" for each in new])


def test_nothing_imports_a_test_file() -> None:
    faults = []
    for path in python_files(*CODE_ROOTS):
        for node in nodes(path):
            if isinstance(node, ast.Import | ast.ImportFrom) and re.search(
                r"\btests\b.*\b(test_|conftest)", ast.unparse(node)
            ):
                faults.append(f"{where(path, node)}: move what is shared into a module of its own")
    report(faults)


def test_tests_wait_only_with_the_shared_waiting_helpers() -> None:
    """A deadline that is written by hand is too short for some machine, and explains nothing."""
    own_limits = ("support/waiting.py", "support/cleanup.py", "project/test_tidy.py")
    faults = [
        f"{path.relative_to(REPOSITORY)}:{number}: wait with tests/support/waiting.py"
        for path in python_files("tests")
        if not path.as_posix().endswith(own_limits)
        for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1)
        if re.search(r"monotonic\(\) \+|^(async )?def (until|eventually)\(", line)
    ]
    report(faults)


def test_the_folders_of_the_tests_mirror_the_source() -> None:
    faults = []
    for path in python_files("tests"):
        folder = path.parent.relative_to(REPOSITORY / "tests")
        part = SOURCE / "barnabas" / folder
        mirrors = folder.parts and (part.is_dir() or part.with_suffix(".py").exists())
        if path.name.startswith("test_") and not mirrors and folder.as_posix() not in ACROSS_PARTS:
            faults.append(f"{where(path)}: src/barnabas has no part named {folder}")
    report(faults)


LOG_FOLDER = SOURCE / "barnabas/server/datapath/log"
#: Other objects have fields with these names too: messages, batches, pieces and the quorum's roles.
COMMON_OFFSETS = frozenset({"end_offset", "high_watermark", "log_start_offset", "recovery_point"})
#: The names under which the server's code holds such objects. None of them is ever a log or replica.
NOT_LOGS = frozenset(
    {
        "batch",
        "diverging_epoch",
        "fetched",
        "follower",
        "partition",
        "piece",
        "producers",
        "role",
        "self",
        "snapshot_id",
        "wanted",
    }
)
#: The names under which it holds a `Log`.
LOGS = frozenset({"log", "_log", "opened", "own"})


def assigned_fields(tree: ast.AST) -> Iterator[tuple[ast.Attribute, str]]:
    """Each assignment to an attribute, with the last name of the object that has it."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Attribute) and not isinstance(node.ctx, ast.Load):
            yield node, ast.unparse(node.value).rpartition(".")[2]


def own_fields(path: Path) -> set[str]:
    """The attributes that a file assigns on `self`."""
    return {node.attr for node, owner in assigned_fields(parsed(path)) if owner == "self"}


def test_only_a_log_assigns_its_offsets_and_fields() -> None:
    offsets, fields = own_fields(LOG_FOLDER / "offsets.py"), own_fields(LOG_FOLDER / "log.py")
    assert offsets > COMMON_OFFSETS
    faults = [f"log.py assigns the offset {name}" for name in offsets & fields]
    copies = []
    for path in python_files("src/barnabas/server"):
        if path == LOG_FOLDER / "offsets.py":
            continue
        for node, owner in assigned_fields(parsed(path)):
            if (owner, node.attr) == ("replica", "high_watermark"):
                copies.append(path.name)
            elif node.attr in offsets and not (node.attr in COMMON_OFFSETS and owner in NOT_LOGS):
                faults.append(
                    f"{where(path, node)}: move {node.attr} with a method of LogOffsets, "
                    f"or add {owner} to NOT_LOGS if it is no log"
                )
            elif node.attr in fields and owner in LOGS:
                faults.append(f"{where(path, node)}: set {node.attr} with a method of Log")
    report(faults)
    assert copies == ["partition.py"], "only `adopt_high_watermark` sets a replica's copy"
