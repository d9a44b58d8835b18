"""A thousand tests of the billing service, with sessions of ten minutes that nobody waits for."""

import pytest
from billing import Biller, Shop
from conftest import SHARE

from barnabas.testing import Broker, kill

DEATHS = SHARE // 5


@pytest.mark.parametrize("customer", range(SHARE - 2 * DEATHS))
def test_a_customer_gets_one_bill(shop: Shop, biller: Biller, customer: int) -> None:
    shop.order(f"c{customer}", 100 + customer)
    shop.order(f"c{customer}", 1)
    biller.work(2)
    assert biller.bills == {f"c{customer}": 101 + customer}


@pytest.mark.parametrize("number", range(DEATHS))
def test_who_takes_ten_minutes_for_a_bill_keeps_its_desk(
    kafka: Broker, shop: Shop, biller: Biller, number: int
) -> None:
    shop.order("slow", number, partition=number % 2)
    biller.work(1)
    desks = biller.desks
    kafka.advance(660)
    assert biller.desks == desks == [0, 1]
    shop.order("slow", 1, partition=number % 2)
    biller.work(1)
    assert biller.bills == {"slow": number + 1}


@pytest.mark.parametrize("number", range(DEATHS))
def test_the_desk_of_one_who_drops_dead_goes_to_the_other(
    kafka: Broker, shop: Shop, biller: Biller, colleague: Biller, number: int
) -> None:
    kafka.advance(130)
    assert len(biller.desks) == len(colleague.desks) == 1
    dead, heir = (biller, colleague) if number % 2 else (colleague, biller)
    (lost,) = dead.desks
    kill(dead.consumer)
    shop.order("patient", number, partition=lost)
    kafka.advance(500)
    assert lost not in heir.desks
    kafka.advance(230)
    assert heir.desks == [0, 1]
    heir.work(1)
    assert heir.bills == {"patient": number}
