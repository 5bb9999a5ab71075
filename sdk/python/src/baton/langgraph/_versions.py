"""The versions of LangGraph that the adapter admits."""

import importlib.metadata

#: The minor versions that pass the differential test. pyproject.toml admits the same, but only binds an installation
#: with the extra `langgraph`.
TESTED = {
    "langgraph": ("1.1", "1.2"),
    "langgraph-checkpoint": ("4.0", "4.2"),
    "langchain-core": ("1.2",),
}


def check_versions() -> None:
    """Raises ImportError if a package is missing, or has a minor version that is not tested."""
    for package, tested in TESTED.items():
        installed = importlib.metadata.version(package)
        if ".".join(installed.split(".")[:2]) not in tested:
            raise ImportError(
                f"baton.langgraph is not tested with {package} {installed}: install {package} {' or '.join(tested)},"
                " or a later release of baton-client"
            )
