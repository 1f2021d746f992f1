"""Databases that the backup's SQLite cannot fully understand, and databases that are damaged."""

import re
import time
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime

import apsw.fts5
import sqlite_vec

from tests.long.databases import KEEP_SECONDS, ledger
from tests.long.databases.libraries import ERRORS, connect_apsw, connect_python, run
from tests.long.databases.site import running_site
from tests.long.runner import none_of

ROWS = 500
TABLE = "CREATE TABLE t (a)"
FTS5 = "CREATE VIRTUAL TABLE t USING fts5"
WORDS = "INSERT INTO t (a) VALUES ('word ' || ?1)"
SEARCH = "SELECT rowid FROM t WHERE t MATCH 'word'"


def _case(schema, insert=WORDS, query="SELECT * FROM t ORDER BY 1"):
    return schema, insert, query


CASES = {
    "fts4": _case("CREATE VIRTUAL TABLE t USING fts4(a)", query=SEARCH),
    "fts5": _case(f"{FTS5}(a)", query=SEARCH),
    "fts5-tokenizer": _case(f"{FTS5}(a, tokenize = custom)", query=SEARCH),
    # The index has rows that its content lacks, as in an application that updates them separately.
    "fts5-external": _case(
        f"CREATE TABLE texts (a); {FTS5}(a, content = texts)",
        "INSERT INTO t (rowid, a) VALUES (?1, 'word')",
        SEARCH,
    ),
    "fts5-contentless": _case(f"{FTS5}(a, content = '')", query=SEARCH),
    "fts5-newer-option": _case(f"{FTS5}(a, content = '', contentless_delete = 1)", query=SEARCH),
    "fts5-newer-format": _case(
        f"""{FTS5}(a); INSERT INTO t (t, rank) VALUES ('secure-delete', 1);
        INSERT INTO t VALUES ('gone'); DELETE FROM t""",
        query=SEARCH,
    ),
    "vec": _case(
        "CREATE VIRTUAL TABLE t USING vec0(a float[2])",
        "INSERT INTO t (a) VALUES (json_array(?1, 1))",
        f"SELECT rowid FROM t WHERE a MATCH '[0, 0]' AND k = {ROWS}",
    ),
    "rtree": _case(
        "CREATE VIRTUAL TABLE t USING rtree(id, low, high)", "INSERT INTO t VALUES (?1, ?1, ?1 + 1)"
    ),
    "function-index": _case(f"{TABLE}; CREATE INDEX i ON t (mirror(a))"),
    "function-partial-index": _case(f"{TABLE}; CREATE INDEX i ON t (a) WHERE mirror(a) > '5'"),
    "function-check": _case("CREATE TABLE t (a CHECK (mirror(a) != a))"),
    "function-stored": _case("CREATE TABLE t (a, b AS (mirror(a)) STORED NOT NULL)"),
    "function-virtual": _case("CREATE TABLE t (a, b AS (mirror(a)) NOT NULL UNIQUE)"),
    "function-view": _case(f"{TABLE}; CREATE VIEW v AS SELECT mirror(a) FROM t"),
    "overridden-index": _case(f"{TABLE}; CREATE INDEX i ON t (date(a))"),
    "overridden-check": _case("CREATE TABLE t (a CHECK (date(a) IS NOT NULL))"),
    "overridden-virtual": _case("CREATE TABLE t (a, b AS (date(a)) NOT NULL)"),
    "collation-index": _case("CREATE TABLE t (a COLLATE backwards UNIQUE)"),
    "collation-key": _case("CREATE TABLE t (a COLLATE backwards PRIMARY KEY) WITHOUT ROWID"),
    "overridden-collation-index": _case("CREATE TABLE t (a COLLATE nocase UNIQUE)"),
    "overridden-collation-key": _case(
        "CREATE TABLE t (a COLLATE nocase PRIMARY KEY) WITHOUT ROWID"
    ),
    "newer-literal": _case("CREATE TABLE t (a, b DEFAULT (1_000))"),
    "newer-view": _case(f"{TABLE}; CREATE VIEW v AS SELECT group_concat(a ORDER BY a) FROM t"),
    "newer-function": _case("CREATE TABLE t (a TEXT, b BLOB AS (jsonb_array(a))) STRICT"),
    "newer-arguments": _case("CREATE TABLE t (a CHECK (iif(a != '', 1)))"),
    "newer-modifier": _case("CREATE TABLE t (a, b AS (time(length(a), 'subsec')) NOT NULL)"),
    "newer-json": _case(
        "CREATE TABLE t (a, b AS (a ->> 'n') NOT NULL)",
        "INSERT INTO t VALUES (jsonb_object('n', ?1))",
    ),
}
"""The schema, a statement that inserts the row with a given number, and a query for all rows."""

DAMAGE = {"torn-page": 20 * 4096, "lost-header": 0}
"""The offsets at which a database is overwritten."""


@contextmanager
def _connect_extended(path):
    with connect_apsw(path) as db:
        db.enable_load_extension(True)
        db.load_extension(sqlite_vec.loadable_path())
        db.register_fts5_tokenizer("custom", apsw.fts5.UnicodeWordsTokenizer)
        # Extensions such as ICU also override what SQLite has built in.
        for name in ("mirror", "date"):
            db.create_scalar_function(name, lambda text: text[::-1], 1, deterministic=True)
        for name in ("backwards", "nocase"):
            db.create_collation(name, lambda one, other: (one < other) - (one > other))
        yield db


def _fill(db, schema, insert, query):
    run(db, "PRAGMA journal_mode = WAL")
    run(db, schema)
    with db:
        db.executemany(insert, ([number] for number in range(ROWS)))
    content = _read(db, query)
    assert content[0] == "ok" and len(content[1]) == ROWS, (schema, content)
    return content


def _read(db, query):
    try:
        return run(db, "PRAGMA integrity_check"), db.execute(query).fetchall()
    except ERRORS as error:
        return str(error), []


def unusual_databases(site):
    expected = {}
    with ExitStack() as stack:
        for name, (schema, insert, query) in CASES.items():
            with _connect_extended(site.folder / f"{name}.db") as db:
                expected[f"{name}.db", query] = _fill(db, schema, insert, query)
            # This one has all of its content in the log.
            db = stack.enter_context(_connect_extended(site.folder / f"{name}-open.db"))
            expected[f"{name}-open.db", query] = _fill(db, schema, insert, query)
        restored = site.restore_current()
        for command, done in site.verdicts().items():
            lines = (done.stdout + done.stderr).splitlines()
            alarms = [line for line in lines if done.returncode or ".db" in line]
            yield none_of(f"false alarms from {command}", alarms)
    yield none_of("warnings of the worker", re.findall(r"(?:WARNING|ERROR).*", site.worker.output))
    different = []
    for (name, query), content in expected.items():
        with _connect_extended(restored / name) as db:
            if _read(db, query) != content:
                different.append(name)
    yield none_of(f"restored databases that differ, among {len(expected)}", different)


def damaged_database(site, offset):
    victim = site.folder / "victim.db"
    healthy = site.folder / "healthy.db"
    for path in (victim, healthy):
        with connect_python(path) as db:
            ledger.create(db, 200_000)
    site.restore_current()
    early = datetime.now(UTC).isoformat()
    good_commits = _commit(victim)
    site.restore_current()
    with victim.open("r+b") as file:
        file.seek(offset)
        file.write(b"\xff" * 100)
    for _ in range(8):  # more states than pruning keeps for being the newest
        commits = _commit(healthy)
        time.sleep(KEEP_SECONDS)
        newest = site.restore_current()
    fault = ledger.find_fault(connect_python, newest / healthy.name, commits)
    yield f"the healthy database: {fault or 'it is current'}", not fault
    yield "the damaged file is stored", (newest / victim.name).read_bytes() == victim.read_bytes()
    for command, done in site.verdicts().items():
        text = done.stdout + done.stderr
        is_named = victim.name in text and healthy.name not in text
        yield f"{command} fails, and names only the damaged file", done.returncode and is_named
        if command == "the doctor":
            yield "the doctor refers to --check", "--check --vnode 0" in text
            continue
        options = re.search(r"TARGET (--vnode 0 --state \d+)", text)[1]
        target = site.directory / f"named by {command}"
        site.restore(target, *options.split()).check_returncode()
        fault = ledger.find_fault(connect_python, target / "0" / victim.name, good_commits)
        yield f"the state that it names: {fault or 'it is the last good one'}", not fault
    target = site.directory / "early"
    site.restore(target, "--before", early)
    yield "an earlier state has been pruned", not (target / "0" / victim.name).exists()


def _commit(path):
    with connect_python(path) as db:
        return ledger.commit(db)


def main(report):
    with report.scenario("unusual") as directory, running_site(directory) as site:
        report.check(unusual_databases(site))
    for name, offset in DAMAGE.items():
        with report.scenario(name) as directory, running_site(directory) as site:
            report.check(damaged_database(site, offset))
