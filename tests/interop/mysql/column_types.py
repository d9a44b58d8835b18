"""Generated tables, changes and DDL for MySQL and MariaDB."""

import re

_GARBLED_DEFAULT = re.compile(r"\\|😀| '$")
"""Debezium keeps a default's escapes and padding, and the catalog has no emoji. See the manual."""
TEXTS = ("''", "'a'", "'é€ \"q\" \\\\ \\n'", "'trailing  '")
BYTES = ("''", "x'00'", "x'61ff00'")
TYPES = {
    "TINYINT": ("-128", "127", "0"),
    "TINYINT(1)": ("0", "1", "7"),
    "TINYINT UNSIGNED": ("255", "3"),
    "SMALLINT": ("-32768", "5"),
    "SMALLINT UNSIGNED": ("65535", "1"),
    "MEDIUMINT": ("-8388608", "8388607"),
    "MEDIUMINT UNSIGNED": ("16777215", "2"),
    "INT": ("-2147483648", "42"),
    "INT UNSIGNED": ("4000000000", "0"),
    "INT(6) UNSIGNED ZEROFILL": ("12", "0"),
    "BIGINT": ("-9223372036854775808", "9223372036854775807"),
    "BIGINT UNSIGNED": ("9223372036854775807", "1"),
    "FLOAT": ("1.5", "-0.125", "1.1"),
    "DOUBLE": ("1.1", "-1e-300", "12345678901234.5"),
    "DECIMAL(9,2)": ("0", "-1234567.89", "0.05", "-0.5"),
    "DECIMAL(10,0)": ("9999999999", "-1"),
    "DECIMAL(40,21)": (
        "-1234567890123456789.000000001000000000012",
        "1",
        "0.000000000000000000001",
    ),
    "BIT(1)": ("b'0'", "b'1'"),
    "BIT(12)": ("b'101000000001'", "b'1'", "b'0'"),
    "BIT(64)": ("b'1" + "0" * 62 + "1'", "b'11'"),
    "DATE": ("'2024-02-29'", "'1969-12-31'", "'9999-12-31'", "'1000-01-01'"),
    "TIME": ("'12:00:01'", "'-838:59:59'", "'838:59:59'"),
    "TIME(2)": ("'01:02:03.45'", "'-00:00:00.01'", "'-10:00:01.5'"),
    "TIME(4)": ("'01:02:03.4567'", "'-00:00:01.0001'"),
    "TIME(6)": ("'23:59:59.999999'", "'-01:00:00.000001'"),
    "DATETIME": ("'2024-01-02 03:04:05'", "'1000-01-01 00:00:00'"),
    "DATETIME(3)": ("'2024-01-02 03:04:05.5'", "'1969-12-31 23:59:59.999'"),
    "DATETIME(6)": ("'9999-12-31 23:59:59.999999'", "'2000-01-01 00:00:00.000001'"),
    "TIMESTAMP": ("'2024-01-02 03:04:05'", "'2038-01-19 03:14:07'"),
    "TIMESTAMP(3)": ("'2024-01-02 03:04:05.5'", "'1980-01-01 00:00:00'"),
    "TIMESTAMP(6)": ("'2024-01-02 03:04:05.000001'",),
    "YEAR": ("1901", "2155"),
    "CHAR(20)": TEXTS,
    "CHAR(100)": TEXTS,
    "VARCHAR(20)": TEXTS,
    "VARCHAR(300)": (*TEXTS, "'😀'"),
    "VARCHAR(20) CHARACTER SET latin1": TEXTS,
    "VARCHAR(20) CHARACTER SET cp1251": ("'привет'", "'a'"),
    "VARCHAR(20) CHARACTER SET gbk": ("'中文a'", "''"),
    "ENUM('a','b c','é')": ("'a'", "'é'", "'b c'"),
    "SET('a','b','c')": ("''", "'a,c'", "'b'"),
}
WITHOUT_DEFAULTS = {
    "TINYTEXT": TEXTS,
    "TEXT": (*TEXTS, "REPEAT('xy', 9000)"),
    "LONGTEXT": TEXTS,
    # Debezium takes the escapes in a binary default for its bytes.
    "BINARY(4)": BYTES,
    "VARBINARY(9)": BYTES,
    "BLOB": BYTES,
    "MEDIUMBLOB": BYTES,
    "JSON": (
        """'{"a": [1, 2.5, null, true, "é\\\\n"], "bb": {"c": -70000, "d": 5000000000}}'""",
        "'null'",
        "'[]'",
        """'"text"'""",
    ),
    "GEOMETRY": ("ST_GeomFromText('LINESTRING(0 0, 1 2)')", "ST_GeomFromText('POINT(1 2)', 4326)"),
    "POINT": ("POINT(1.5, -2)",),
}
MYSQL = {"VECTOR(3)": ("STRING_TO_VECTOR('[1, 2.5, -3]')",)}
MARIADB = {"UUID": ("'123e4567-e89b-12d3-a456-426614174000'",)}


def history(chance, more=()):
    """Statements before a snapshot, and after it. Between them the tables have every type."""
    types = TYPES | WITHOUT_DEFAULTS | dict(more)
    kinds = chance.sample(list(types), len(types))
    tables, before, after = {}, [], []

    def column(name, kind):
        text = f"{name} {kind} {chance.choice(('NULL', 'NOT NULL'))}"
        if kind in TYPES and chance.random() < 0.4:
            plain = [each for each in types[kind] if not _GARBLED_DEFAULT.search(each)]
            text += f" DEFAULT {chance.choice(plain)}"
        return text

    def value(text, kind):
        return (
            "NULL"
            if "NOT NULL" not in text and chance.random() < 0.2
            else chance.choice(types[kind])
        )

    def insert(table, *ids):
        rows = (", ".join([str(n), *(value(*each) for each in tables[table])]) for n in ids)
        return f"INSERT INTO {table} VALUES ({'), ('.join(rows)})"

    def create(table, listed, key):
        tables[table] = [(column(f"c{n}", kind), kind) for n, kind in enumerate(listed)]
        columns = ", ".join(text for text, _ in tables[table])
        return f"CREATE TABLE {table} (id INT NOT NULL, {columns}{key})"

    keys = (", PRIMARY KEY (id)", ", PRIMARY KEY (id)", ", UNIQUE KEY (id)", "")
    for number, key in enumerate(keys):
        before += [create(f"t{number}", kinds[number::4], key), insert(f"t{number}", 1, 2, 3, 4)]
    # MariaDB's JSON is text to Debezium, unless it reads the CREATE TABLE from the log.
    later = [each for each in chance.sample(kinds, 12) if each != "JSON" or more == MYSQL]
    after.append(create("later", later, keys[0]))
    for table, columns in tables.items():
        text, kind = chance.choice(columns)
        after += [
            insert(table, 5, 6, 7, 8),
            "BEGIN",
            f"UPDATE {table} SET {text.split()[0]} = {value(text, kind)} WHERE id IN (1, 5)",
            f"UPDATE {table} SET id = 60 WHERE id = 6",
            f"DELETE FROM {table} WHERE id IN (2, 7)",
            "COMMIT",
        ]
    ddl = []
    for table in ("t0", "later"):
        kind = chance.choice([each for each in TYPES if "DATE" not in each and "STAMP" not in each])
        tables[table] = [*tables[table][1:], (column("added", kind), kind)]
        ddl.append([f"ALTER TABLE {table} DROP c0, ADD {tables[table][-1][0]}", insert(table, 9)])
    ddl.append(["ALTER TABLE t1 RENAME COLUMN c1 TO renamed", insert("t1", 9)])
    ddl.append(["CREATE INDEX by_id ON t3 (id)", "TRUNCATE TABLE t3", insert("t3", 9)])
    ddl.append(["RENAME TABLE t1 TO moved", insert("t1", 10).replace("t1", "moved", 1)])
    ddl.append(["DROP TABLE t2"])
    return before, [after, *ddl]
