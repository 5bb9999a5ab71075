"""The choice of the one cluster that an app serves."""

from collections.abc import Callable


class ClusterChoice:
    """A restored cluster accepts the tokens of its original, so an app may reach both, and clients would then write to either.

    The restored cluster has the higher epoch.
    """

    def __init__(self) -> None:
        #: The clusters for which the app has met a newer one. That lasts until the app ends.
        self.replaced: set[str] = set()
        self._id: str | None = None
        self._epoch = 0

    def meet(self, id: str, epoch: int, is_connected: Callable[[str], bool]) -> None:
        """Notes a node's cluster.

        A cluster with a lower epoch is accepted while the chosen one is out of reach, because it may be a new one, as after a
        restart of `baton dev`.
        """
        if id in self.replaced:
            return
        if self._id is not None and id != self._id:
            if epoch > self._epoch:
                self.replaced.add(self._id)
            elif is_connected(self._id):
                return self.replaced.add(id)
        if id != self._id or epoch > self._epoch:
            self._epoch = epoch
        self._id = id
