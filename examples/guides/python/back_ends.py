"""The code of docs/guides/back-ends.md. It calls the cart of handlers.py, and needs BATON_NODES and BATON_TOKEN."""

import baton


def add_tea() -> None:
    with baton.BackEnd() as client:  # or baton.AsyncBackEnd
        session = client.session("cart:7")
        session.call("add", {"sku": "tea", "cents": 350}, open=True)
        print(session.query("total"))


# Repeat a call after a timeout


def add_once(session: baton.Session, item: dict[str, object]) -> None:
    try:
        session.call("add", item)
    except baton.RetryableError as error:
        session.call("add", item, idempotency_key=error.idempotency_key)


# Let users in and out


def admit_ada(session: baton.BackEndSession) -> str:
    """Returns the credentials for Ada's browser client."""
    return session.open_token(identity="ada")


def revoke_users(client: baton.BackEnd, session: baton.BackEndSession) -> None:
    session.revoke("bob")  # from this session
    client.revoke("ada", duration=86_400)  # from all sessions


# Keep values without a handler


def edit_draft(client: baton.BackEnd) -> None:
    draft = client.session("draft:7")
    draft.update({"title": "Tea", "tags": []}, ttl=1800, open=True)
    contents = draft.get_all()
    draft.update(delete=["tags"], if_version=contents.version)


if __name__ == "__main__":
    add_tea()
