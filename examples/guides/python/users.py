"""The code of docs/security/users.md. It adds to the cart of handlers.py."""

from collections.abc import Callable

import baton

from handlers import Cart, cart

# Authorize users


@cart.authorize_open
async def may_open(applicant: baton.Applicant) -> bool:
    return applicant.session.startswith("cart:~")  # the ids of create, and none such as cart:ada


@cart.authorize
async def admit(request: baton.AccessRequest[Cart]) -> baton.Permission | None:
    if request.user == request.opener:
        return "close"
    return "call" if request.user in request.state.guests else None


@cart.call
async def invite(tx: baton.Tx[Cart], user: str) -> None:
    tx.state.guests.add(user)


@cart.call(permission="close")
async def destroy(tx: baton.Tx[Cart]) -> None:
    tx.destroy()


def invite_bob(get_token: Callable[[], str]) -> None:
    """A client that logs in with the user's token."""
    with baton.Client("http://127.0.0.1:7400", credentials=get_token) as client:
        client.create("cart").call("invite", "bob")


inbox = baton.SessionType("inbox", ttl=86_400)


@inbox.authorize
async def admit_staff(request: baton.AccessRequest[baton.NoState]) -> baton.Permission | None:
    return "listen" if request.claims.get("role") == "staff" else None


# Who may open a session


@inbox.authorize_open
async def may_open_inbox(applicant: baton.Applicant) -> bool:
    return applicant.session == f"inbox:{applicant.user}"


# Remove a user


@cart.call(permission="close")
async def ban(tx: baton.Tx[Cart], user: str) -> None:
    tx.state.guests.discard(user)
    tx.expel(user)


# Tickets


def create_room(client: baton.BackEnd) -> str:
    """Returns a ticket that lets its holder call."""
    ticket = client.create("room", shared=True).ticket
    return baton.narrow(ticket or "", "call")
