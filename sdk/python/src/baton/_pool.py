"""The connections of an app to all nodes."""

import asyncio
import functools
import random
import ssl
from dataclasses import dataclass

from ._cluster import is_node_url, log
from ._cluster_choice import ClusterChoice
from ._connection import Connection
from ._dispatcher import Runtime
from ._protocol import Message

# The longest delays before a reconnect, in seconds: while a node is down, and while it rejects the app.
_DELAY_MAX, _REFUSED_DELAY_MAX = 0.25, 2.0

_FORMER_CLUSTER = "its cluster was replaced by a restore or a recovery. Stop its nodes; or, to go back to it, stop the newer cluster and restart the app"


@dataclass
class _Link:
    """An address that the app keeps a connection to."""

    url: str
    #: The node that was last known at the address.
    node: str | None
    connection: Connection | None = None
    #: The node has accepted the connection, and no other link serves that node.
    serving: bool = False
    #: The id of the cluster that was last known at the address.
    cluster: str | None = None


class Pool:
    """Keeps one connection to each node. Several addresses may lead to one node; only one of them is used."""

    def __init__(
        self, runtime: Runtime, seeds: list[str], token: str, hello: bytes, tls: ssl.SSLContext | None
    ) -> None:
        self._runtime, self._seeds, self._token, self._hello = runtime, seeds, token, hello
        self._tls = functools.cache(lambda: tls or ssl.create_default_context())
        self._links: dict[str, tuple[_Link, asyncio.Task[None]]] = {}
        self._announced: set[str] = set()  # the URLs in the latest message nodes
        self._insecure: set[str] = set()  # those that it has announced in vain
        self._clusters = ClusterChoice()
        self._closed = False
        #: Is set when the first node has accepted the app.
        self.accepted = asyncio.Event()
        for url in seeds:
            self._add(url, None, None)

    async def close(self, grace: float) -> None:
        """Lets the runs and tasks finish for some seconds, and disconnects."""
        self._closed = True
        tasks = [task for _, task in self._links.values()]
        for link, task in self._links.values():
            if link.connection:
                link.connection.leave()
            else:
                task.cancel()
        try:
            if tasks and (await asyncio.wait(tasks, timeout=grace))[1]:
                log.error("abandoning the runs and tasks that did not finish within %g s", grace)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def _add(self, url: str, node: str | None, cluster: str | None) -> None:
        if url not in self._links and not self._closed:
            link = _Link(url, node, cluster=cluster)
            self._links[url] = link, asyncio.create_task(self._maintain(link))

    async def _maintain(self, link: _Link) -> None:
        """Reconnects to an address for as long as it is a seed or is announced."""
        delay, logged = 0.01, ""  # each reason is logged once, not at each retry
        while link.url in self._seeds or link.url in self._announced:
            limit = _DELAY_MAX
            if not self._is_served(link.node, link.cluster):
                link.connection = Connection(
                    link.url, self._token, self._hello, self._runtime, functools.partial(self._handle_nodes, link)
                )
                why, refused = await link.connection.run(self._tls)
                lost, link.connection, link.serving = link.serving, None, False
                if self._closed:
                    break
                if lost:
                    delay = 0.01
                if refused:
                    limit = _REFUSED_DELAY_MAX
                if lost or (why != logged and not self._is_served(link.node, link.cluster)):
                    log.error(
                        "%s %s: %s; retrying",
                        "refused by" if refused else "disconnected from" if lost else "cannot connect to",
                        link.url,
                        why,
                    )
                    logged = why
            delay = min(2 * delay, limit)
            await asyncio.sleep(delay * random.uniform(0.5, 1))
        del self._links[link.url]

    def _handle_nodes(self, link: _Link, message: Message) -> None:
        link.node = message["self"]
        link.cluster = message["cluster"]
        self._leave_replaced_clusters(message["cluster"], int(message.get("epoch", 0)))
        if link.cluster in self._clusters.replaced:
            return
        if not link.serving and self._is_served(link.node, link.cluster):
            assert link.connection
            link.connection.leave()
        elif not link.serving:
            link.serving = True
            log.info("connected to %s at %s, serving %s", link.node, link.url, ", ".join(self._runtime.definitions))
            self.accepted.set()
        names = {
            url: node["name"]
            for node in message.get("nodes", ())
            if is_node_url(url := node.get("url", "").strip().rstrip("/"))
        }
        insecure = set(filter(self._is_downgrade, names))
        for url in insecure - self._insecure:
            if not self._is_served(names[url], link.cluster):
                log.error(
                    "not connecting to %s at %s, because the app was given an https URL. Start the node with "
                    "--advertise-web-url https://…, or add an https URL of it to BATON_NODES",
                    names[url],
                    url,
                )
        self._insecure, self._announced = insecure, names.keys() - insecure
        for url in self._announced:
            self._add(url, names[url], link.cluster)

    def _leave_replaced_clusters(self, cluster: str, epoch: int) -> None:
        links = [link for link, _ in self._links.values()]
        self._clusters.meet(cluster, epoch, lambda id: any(link.serving and link.cluster == id for link in links))
        for link in links:
            if link.connection and link.cluster in self._clusters.replaced:
                link.serving = False
                link.connection.terminate(_FORMER_CLUSTER, True)

    def _is_downgrade(self, url: str) -> bool:
        """Returns whether a connection to an announced URL would expose the token against the operator's choice."""
        return (
            not url.startswith("https:")
            and url not in self._seeds
            and any(seed.startswith("https:") for seed in self._seeds)
        )

    def _is_served(self, node: str | None, cluster: str | None) -> bool:
        """A restored cluster has nodes with the names of its original."""
        return any(link.serving and link.node == node and link.cluster == cluster for link, _ in self._links.values())
