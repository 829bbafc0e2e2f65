"""A temporary Kafka-compatible cluster for tests."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from collections.abc import Mapping
from pathlib import Path

__all__ = ["Cluster", "PyralogError", "executable", "start"]


class PyralogError(RuntimeError):
    """The cluster rejected a command, or has stopped."""


def executable() -> str:
    """Returns the path of the executable."""
    return str(Path(__file__).with_name("pyralog"))


def _main() -> None:
    os.execv(executable(), ["pyralog", *sys.argv[1:]])


def _pairs(values: Mapping[str, object] | None) -> list[str]:
    return [
        f"{name}={str(value).lower() if isinstance(value, bool) else value}"
        for name, value in (values or {}).items()
    ]


class Cluster:
    """Returned by `start`. Nodes are numbered from 1. As a context manager, it stops on exit."""

    #: The Kafka addresses, comma-separated.
    bootstrap_servers: str
    #: The HTTP API of node 1.
    http_url: str
    http_urls: list[str]
    #: The schema registry of node 1.
    registry_url: str
    registry_urls: list[str]
    #: Holds the nodes' data and logs until the cluster stops.
    directory: Path

    def __init__(self, args: list[str]) -> None:
        self._lock = threading.Lock()
        self._unread_count = 1
        # In its own session, the cluster outlives a SIGKILL of our process group and can clean up.
        self._process = subprocess.Popen(
            [executable(), "test-cluster", *args],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            start_new_session=True,
        )
        # The cluster ends when the pipe closes, so a forked child must not keep it open.
        os.register_at_fork(after_in_child=self._process.stdin.close)
        try:
            self.bootstrap_servers, http, registry, directory = self._receive()
        except BaseException:
            self.stop()
            raise
        self.http_urls = http.split(",")
        self.http_url = self.http_urls[0]
        self.registry_urls = registry.split(",")
        self.registry_url = self.registry_urls[0]
        self.directory = Path(directory)

    def _receive(self) -> list[str]:
        # A call that was interrupted, as by a test's timeout, has left its response in the pipe.
        while self._unread_count > 0:
            line = self._process.stdout.readline().decode() or "error\tthe cluster has stopped"
            self._unread_count -= 1
        status, *fields = line.rstrip("\n").split("\t")
        if status != "ok":
            raise PyralogError(" ".join(fields))
        return fields

    def _send(self, *words: object) -> None:
        if any(character in str(word) for word in words for character in "\t\r\n"):
            raise PyralogError("a name or value contains a tab or a line break")
        with self._lock:
            if self._process.stdin.closed or self._process.poll() is not None:
                raise PyralogError("the cluster has stopped, or belongs to the parent process")
            self._process.stdin.write(("\t".join(map(str, words)) + "\n").encode())
            self._unread_count += 1
            self._receive()

    def create_topic(
        self, name: str, partitions: int = 1, configs: Mapping[str, object] | None = None
    ) -> None:
        """Creates a topic, and waits until every running node knows it."""
        self._send("create-topic", name, partitions, *_pairs(configs))

    def kill(self, node: int) -> None:
        """Crashes a node with SIGKILL."""
        self._send("kill", node)

    def restart(self, node: int) -> None:
        """Starts a killed node on its former ports and data, and waits until it has rejoined."""
        self._send("start", node)

    def pause(self, node: int) -> None:
        """Suspends a node with SIGSTOP."""
        self._send("pause", node)

    def resume(self, node: int) -> None:
        """Continues a paused node."""
        self._send("resume", node)

    def stop(self) -> None:
        """Ends the nodes and deletes their data. That also happens when this process ends."""
        self._process.stdin.close()
        self._process.terminate()
        self._process.wait()
        self._process.stdout.close()

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


def start(
    nodes: int = 1,
    topics: Mapping[str, int] | None = None,
    settings: Mapping[str, object] | None = None,
) -> Cluster:
    """Starts 1 to 5 nodes on free ports, and returns when they accept clients.

    `topics` gives the partition count of each topic to create. `settings` are those of node.toml,
    such as {"kafka.auto_create_topics_enable": False}. Raises PyralogError if a node cannot start.
    """
    cluster = Cluster(["--nodes", str(nodes), *(f"--set={pair}" for pair in _pairs(settings))])
    try:
        for name, partitions in (topics or {}).items():
            cluster.create_topic(name, partitions)
    except BaseException:
        cluster.stop()
        raise
    return cluster
