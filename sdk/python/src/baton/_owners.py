"""Sends a back end's requests to their session's owner, which saves a relay between the nodes."""

import functools
import math
import re
import ssl
import threading
import time
from contextlib import suppress

import httpx

from ._records import Response

# The owners of so many sessions are kept. Beyond that all are forgotten, which costs each session one relay.
_SESSIONS_MAX = 32_768
# So many requests are relayed before the first probes, so a short script sends none.
_RELAYS_BEFORE_PROBES = 10
# In seconds.
_PROBE_INTERVAL = 10.0
_PROBE_TIMEOUT = 2.0

_SESSION_PATH = re.compile(r"/v1/sessions/([^/?]+)")
_UNOWNED_PATH = re.compile(r"/v1/(logins/|sessions/[^/?]+/keys)")


class Owners:
    """Remembers the owners of sessions, and which node is at which URL.

    A response names the owner and the responding node by their ids. So requests only go to the configured URLs, and
    only to those that have responded. The other URLs get probes from threads of their own, so no request waits to find
    out that a URL is unreachable.

    Threads may share it without a lock, which a fork could leave held: a race, like a stale entry, costs one relay.
    """

    def __init__(self, urls: list[str], verify: ssl.SSLContext | bool) -> None:
        # Anybody on the path can answer for an http URL, and must not draw the token away from https.
        self._urls = [url for url in urls if httpx.URL(url).scheme == "https"] or urls
        self._tls = functools.cache(lambda: httpx.create_ssl_context(verify=verify))
        self._owner_by_session: dict[str, str] = {}
        self._node_by_url: dict[str, str] = {}
        self._leader: str | None = None  # it serves logins, and the keys of the sessions that have no owner
        self._relays = 0
        self._probed_at = -math.inf

    def choose(self, path: str) -> str | None:
        """Returns the URL for the first attempt of a request, or None if any node will do."""
        owner = self._owner_by_session.get(_session_of(path), self._leader if _UNOWNED_PATH.match(path) else None)
        return self._find_url(owner) if owner else None

    def learn(self, path: str, url: str, response: Response) -> None:
        """Takes the successful response to a request."""
        leader = response.headers.get("Baton-Leader")
        owner = response.headers.get("Baton-Owner", leader)
        if not owner or len(self._urls) < 2:
            return
        self._note_node(url, response)
        if len(self._owner_by_session) >= _SESSIONS_MAX:
            self._owner_by_session.clear()
        if leader:
            self._leader = leader
            self._owner_by_session.pop(_session_of(path), None)
        else:
            self._owner_by_session[_session_of(path)] = owner
        self.locate(owner)

    def may_route_to(self, url: str) -> bool:
        return url in self._urls

    def locate(self, node: str) -> str | None:
        """Returns the URL of a node to which a request was relayed, or None until a probe has found it."""
        if len(self._urls) == 1:
            return self._urls[0]  # it may be that of a balancer
        if not (url := self._find_url(node)):
            self._relays += 1
            if self._relays >= _RELAYS_BEFORE_PROBES:
                self._probe_all()
        return url

    def forget(self, url: str) -> None:
        """Forgets a URL that has failed. It also forgets the node's sessions, because a node that is cut off from its
        cluster still answers probes."""
        if node := self._node_by_url.pop(url, None):
            if node == self._leader:
                self._leader = None
            known = self._owner_by_session.copy()  # other threads may change it
            self._owner_by_session = {session: owner for session, owner in known.items() if owner != node}

    def _find_url(self, node: str) -> str | None:
        return next((url for url in self._urls if self._node_by_url.get(url) == node), None)

    def _note_node(self, url: str, response: Response) -> None:
        if node := response.headers.get("Baton-Node"):
            self._node_by_url[url] = node

    def _probe_all(self) -> None:
        if time.monotonic() - self._probed_at < _PROBE_INTERVAL:
            return
        self._probed_at = time.monotonic()
        with suppress(RuntimeError):  # no thread can start, which must not fail a call that has taken effect
            for url in self._urls:
                threading.Thread(target=self._probe, args=(url,), name="baton-probe", daemon=True).start()

    def _probe(self, url: str) -> None:
        """Asks a URL for its node, without the token."""
        try:
            self._note_node(url, httpx.options(f"{url}/v1/sessions", verify=self._tls(), timeout=_PROBE_TIMEOUT))
        except httpx.RequestError:
            self.forget(url)


def _session_of(path: str) -> str:
    """Returns the escaped id in a path such as /v1/sessions/ID/calls/add, or "" if there is none."""
    match = _SESSION_PATH.match(path)
    return match[1] if match else ""
