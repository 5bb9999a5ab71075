"""Decides when a back end dials a WebSocket, and where. It does no I/O."""

import math
import time
from urllib.request import getproxies, proxy_bypass

import httpx

from ._owners import Owners
from ._records import RecordProtocol, SocketResponse, asks_for_patience

# In seconds. A node that refuses a socket, or is silent on it, may be behind a proxy that has no WebSockets.
_FAILURE_PAUSE = 5.0
_SEARCH_PAUSE = 30.0
# So many responses in a row must name another leader. With several cells, the leader of one relays for the others.
_RELAYS_BEFORE_SEARCH = 8
# A balancer chooses the node, so it may take several dials to reach the leader.
_DIALS_PER_SEARCH = 8


class Dialing:
    """Dials only URLs that have responded over HTTP. Threads may share it: a race costs one dial."""

    def __init__(self, urls: list[str], owners: Owners, token: str, is_for_calls: bool = False) -> None:
        #: The sockets carry the requests that run handlers, and stay at their URL. Others seek the leader.
        self.is_for_calls = is_for_calls
        self._urls = {url for url in urls if owners.may_route_to(url) and _is_direct(url)}
        self._owners = owners
        self._token = token
        self._url: str | None = None
        self._next_dial_at = -math.inf
        self._search_dials = 0
        self._next_search_at = -math.inf

    def begin(self) -> RecordProtocol | None:
        """Returns the state of a socket to dial, or None if requests should use HTTP for now."""
        url = self._url
        if url and time.monotonic() >= self._next_dial_at:
            return RecordProtocol(url, self._token, self.is_for_calls)
        return None

    def note_reachable(self, url: str) -> None:
        """Notes that the node at `url` has served a request over HTTP."""
        if self._url is None and url in self._urls:
            self._url = url

    def note_break(self) -> None:
        """Notes that a socket has failed. The next dial follows the next success over HTTP."""
        self._url = None

    def note_refusal(self) -> None:
        """Notes that a dial has failed, or that a socket was silent."""
        self._url = None
        self._next_dial_at = time.monotonic() + _FAILURE_PAUSE

    def is_worth_keeping(self, socket: RecordProtocol, response: SocketResponse) -> bool:
        """Takes a response, and returns False if the socket should make way for one to a better node."""
        if self.is_for_calls:
            return True
        if response.status_code == 503 and not asks_for_patience(response):
            self.note_break()  # the node may be cut off from its cluster
            return False
        leader = response.headers.get("Baton-Leader", socket.node)
        if leader == socket.node:
            socket.relays = 0
            if response.status_code < 300:
                self._search_dials = 0
            return True
        socket.relays += 1
        now = time.monotonic()
        if socket.relays < _RELAYS_BEFORE_SEARCH or now < max(self._next_search_at, self._next_dial_at):
            return True
        url = self._owners.locate(leader)
        if url not in self._urls:
            return True
        self._url = url
        self._search_dials += 1
        if self._search_dials >= _DIALS_PER_SEARCH:
            self._search_dials = 0
            self._next_search_at = now + _SEARCH_PAUSE
        return False


def _is_direct(url: str) -> bool:
    """A socket would bypass a proxy that the environment names for httpx, and would not send a URL's password."""
    parts, proxies = httpx.URL(url), getproxies()
    has_proxy = (parts.scheme in proxies or "all" in proxies) and not proxy_bypass(parts.netloc.decode())
    return not has_proxy and not parts.userinfo
