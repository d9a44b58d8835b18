"""Size limits of clients' regular expressions."""

import pytest

from barnabas.server.coordinators.core.expressions import (
    BYTES_MAX,
    UNICODE_CLASSES_MAX,
    BadExpression,
    check_expression,
    whole_matcher,
)


@pytest.mark.parametrize(
    "regex",
    [
        r"(?i)[\pL]{200}7",
        r"\PL{100}",
        r"(?i)[\pL]" * (UNICODE_CLASSES_MAX + 1),
        r"\PL|" * (UNICODE_CLASSES_MAX + 1) + "a",
        "a?" * (BYTES_MAX // 2),
        "(?:a?b?){1000}" * 10,
        "|" * (BYTES_MAX + 1),
        "é|" * (BYTES_MAX // 3 + 1),
    ],
    ids=lambda regex: regex[:20],
)
def test_expensive_expressions_are_refused(regex: str) -> None:
    with pytest.raises(BadExpression):
        check_expression(regex)


@pytest.mark.parametrize(
    ("regex", "name"),
    [
        (r"(orders|payments)\.(eu|us)\.v[0-9]{1,3}", "orders.eu.v12"),
        (r"(?i)\pL+-\pN+", "Grüße-7"),
        (".{1,249}", "t" * 249),
        ("|".join(f"billing.invoices.of-{n}" for n in range(300)), "billing.invoices.of-299"),
    ],
    ids=lambda text: text[:20],
)
def test_ordinary_expressions_are_accepted(regex: str, name: str) -> None:
    assert check_expression(regex) > 0
    assert any(whole_matcher(regex)(name))
    assert not any(whole_matcher(regex)(f"{name} "))


def test_the_error_for_an_invalid_expression_is_readable_text() -> None:
    with pytest.raises(BadExpression, match=r"^missing \)"):
        check_expression("(")
