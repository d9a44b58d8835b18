"""Generated JSON objects, and conditions on them for the console's filter and for SQL."""

TIMES = ["2026-01-01T09:00:00Z", "2026-01-01 18:00", "2026-01-01T18:00:00.000000001+09:00"]
TIMES += ["2026-01-02", "2026-01-01T10:00:00+0100", "2026-01-01T10:00+01:00[Europe/Paris]"]
TIMES += ["2026-01-01 04:00:00 -0500 EST", "2026-01-01 09:00:00,5 UTC"]
# The values of each field, and the literals that it is compared with.
FIELDS = {
    "n": ([9, 10, -1, 2**53 + 1], ["9", "9.5", "'10'", "-1", str(2**53)]),
    "price": (["9", "12.40", "12", "1e2"], ["12", "12.4", "100", "'9'"]),
    "name": (["tea", "Tea", "null", "é", ""], ["'tea'", "'null'", "''"]),
    "paid": ([True, False], ["true", "FALSE"]),
    "created": (TIMES, [f"'{each}'" for each in (*TIMES, "2026-01")]),
}


def condition(draw, depth=0):
    """A filter, and the same in SQL."""
    if depth < 2 and draw.random() < 0.5:
        parts = [condition(draw, depth + 1) for _ in range(2)]
        form = draw.choice(["{} and {}", "{} or {}", "({} OR {})"])
        return [form.format(*each) for each in zip(*parts, strict=True)]
    name = draw.choice([*FIELDS, "tags"])
    if name == "tags" or (name == "name" and draw.random() < 0.3):
        return f"{name} contains 'e'", f"contains({name}, 'e')"
    if draw.random() < 0.1:
        return draw.choice(
            [(f"{name} = null", f"{name} is null"), (f"{name} != null", f"{name} is not null")]
        )
    sign, literal = (
        draw.choice(["=", "!=", "<>", "<", "<=", ">", ">="]),
        draw.choice(FIELDS[name][1]),
    )
    # Within one query, SQL takes a column of digits either for numbers or for text.
    if name == "price" and depth and literal.startswith("'"):
        literal = "9"
    return [f"{name} {sign} {literal}"] * 2


def objects(draw):
    choices = {name: values for name, (values, _) in FIELDS.items()} | {
        "tags": [["e"], ["tea"], []]
    }
    return [
        {name: draw.choice([*each, None]) for name, each in choices.items() if draw.random() < 0.9}
        for _ in range(80)
    ]
