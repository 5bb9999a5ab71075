"""Stand-ins for the other systems that the pages call. Each real one acts once for each idempotency key."""

from pydantic import BaseModel


class Receipt(BaseModel):
    declined: bool = False


class Bank:
    async def charge(self, cents: int, idempotency_key: str) -> Receipt:
        return Receipt()

    async def refund(self, receipt: Receipt, idempotency_key: str) -> None:
        print("refunded", receipt)


class Depot:
    async def ship(self, order: str, idempotency_key: str) -> None:
        print("shipped", order)


class Mailer:
    async def send(self, text: str, idempotency_key: str) -> None:
        print("mailed", text)


bank = Bank()
depot = Depot()
mailer = Mailer()
