"""A temporary Kafka-compatible cluster for tests."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path

__all__ = ["Cluster", "PyralogError", "executable", "start"]

_IS_WINDOWS = sys.platform == "win32"


class PyralogError(RuntimeError):
    """The cluster rejected a command, or has stopped."""


def executable() -> str:
    """Returns the path of the executable."""
    return str(Path(__file__).with_name("pyralog.exe" if _IS_WINDOWS else "pyralog"))


def _environment() -> dict[str, str]:
    # The executable contains Bun, which would obey a developer's BUN_OPTIONS.
    return {name: value for name, value in os.environ.items() if not name.startswith("BUN_")}


def _main() -> None:
    if _IS_WINDOWS:
        # Windows cannot replace a process. The console sends Ctrl-C to the child too.
        signal.signal(signal.SIGINT, lambda *_: None)
        sys.exit(subprocess.call([executable(), *sys.argv[1:]], env=_environment()))
    os.execve(executable(), ["pyralog", *sys.argv[1:]], _environment())


def _expect(option: str, value, *types: type):
    if value is None or isinstance(value, types):
        return value
    raise TypeError(f"{option} must be a {types[0].__name__}, not {type(value).__name__}")


def _items(option: str, values):
    return (_expect(option, values, dict, Mapping) or {}).items()


def _pairs(option: str, values: Mapping[str, object] | None) -> list[str]:
    return [
        f"{name}={str(value).lower() if isinstance(value, bool) else value}"
        for name, value in _items(option, values)
    ]


def _line(*words: object) -> str:
    if any(character in str(word) for word in words for character in "\t\r\n"):
        raise PyralogError("a name or value contains a tab or a line break")
    return "\t".join(map(str, words))


def _topic_line(name: str, topic) -> str:
    if not isinstance(topic, Mapping):
        return _line(name, topic)
    for unknown in topic.keys() - {"partitions", "configs"}:
        raise TypeError(f'unknown option of topic {name} "{unknown}"; use partitions, configs')
    partitions = [topic["partitions"]] if "partitions" in topic else []
    return _line(name, *partitions, *_pairs("configs", topic.get("configs")))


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
    #: The certificate authority in PEM format. None without `tls`.
    ca_file: str | None
    #: Both are None without `container_host`.
    container_bootstrap_servers: str | None
    container_registry_url: str | None

    def __init__(self, args: list[str]) -> None:
        self._lock = threading.Lock()
        self._unread_count = 1
        # In its own session, the cluster outlives a SIGKILL of our process group and can clean up.
        self._process = subprocess.Popen(
            [executable(), "test-cluster", *args],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            env=_environment(),
            start_new_session=True,
            creationflags=subprocess.CREATE_NO_WINDOW if _IS_WINDOWS else 0,
        )
        # The cluster ends when the pipe closes, so a forked child must not keep it open.
        if not _IS_WINDOWS:
            os.register_at_fork(after_in_child=self._process.stdin.close)
        try:
            self.bootstrap_servers, http, registry, directory, *optional = self._receive()
        except BaseException:
            self.stop()
            raise
        self.http_urls = http.split(",")
        self.http_url = self.http_urls[0]
        self.registry_urls = registry.split(",")
        self.registry_url = self.registry_urls[0]
        self.directory = Path(directory)
        self.ca_file = optional[0] or None
        self.container_bootstrap_servers = optional[1] or None
        self.container_registry_url = optional[2].split(",")[0] or None

    def _receive(self) -> list[str]:
        # A call that was interrupted, as by a test's timeout, has left its response in the pipe.
        while self._unread_count > 0:
            line = self._process.stdout.readline().decode() or "error\tthe cluster has stopped"
            self._unread_count -= 1
        status, *fields = line.rstrip("\n").split("\t")
        if status != "ok":
            raise PyralogError(" ".join(fields))
        return fields

    def _send(self, *words: object) -> list[str]:
        with self._lock:
            if self._process.stdin.closed or self._process.poll() is not None:
                raise PyralogError("the cluster has stopped, or belongs to the parent process")
            self._process.stdin.write((_line(*words) + "\n").encode())
            self._unread_count += 1
            return self._receive()

    def client_properties(self, user: str = "") -> dict[str, str]:
        """The addresses, TLS and login in librdkafka's names. `user` defaults to the first one."""
        pairs = self._send("client-properties", "librdkafka", user)
        return dict(pair.split("=", 1) for pair in pairs)

    def create_topic(
        self, name: str, partitions: int = 1, configs: Mapping[str, object] | None = None
    ) -> None:
        """Creates a topic, and waits until every running node knows it."""
        self._send("create-topic", name, partitions, *_pairs("configs", configs))

    def configure_group(self, name: str, configs: Mapping[str, object]) -> None:
        """Sets group configs, such as share.auto.offset.reset."""
        self._send("configure-group", name, *_pairs("configs", configs))

    def reset(self) -> None:
        """Deletes all topics, groups, transactions and schemas, and undoes all failures."""
        self._send("reset")

    def set_up(self) -> None:
        """Creates the `topics` and `groups` of `start` again, after a reset."""
        self._send("set-up")

    def fail_requests(self, api: str, error: str | int, count: int = 1) -> None:
        """Fails the next requests of an API, such as "Produce", with an error's name or code."""
        self._send("fail-requests", api, error, count)

    def delay_requests(self, api: str, ms: int, count: int = 1) -> None:
        """Makes the next requests of an API wait before they are executed."""
        self._send("delay-requests", api, ms, count)

    def lose_responses(self, api: str, count: int = 1) -> None:
        """Executes the next requests of an API, and closes their connections without a response."""
        self._send("lose-responses", api, count)

    def pending_failures(self) -> int:
        """How many requests have yet to fail, be delayed or lose their responses."""
        return int(self._send("pending-failures")[0])

    def clear_failures(self) -> None:
        """Cancels the pending failures."""
        self._send("clear-failures")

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
        # On Windows, this would end the process before it has deleted the data.
        if not _IS_WINDOWS:
            self._process.terminate()
        self._process.wait()
        self._process.stdout.close()

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


def start(
    nodes: int = 1,
    topics: Sequence[str] | Mapping[str, int | Mapping[str, object]] | None = None,
    settings: Mapping[str, object] | None = None,
    *,
    groups: Mapping[str, Mapping[str, object]] | None = None,
    users: Mapping[str, str] | None = None,
    tls: bool = False,
    acls: Sequence[str] | None = None,
    port: int | None = None,
    container_host: str | None = None,
) -> Cluster:
    """Starts 1 to 5 nodes, and returns when they accept clients. Raises PyralogError if they cannot.

    topics: names, or by name a partition count or {"partitions": 3, "configs": {...}}.
    settings: Kafka broker configs, such as {"num.partitions": 3}, or settings of node.toml.
    groups: configs by group.
    users: passwords by name. Requires logins. A user named admin is exempt from ACLs.
    tls: serves TLS, with a generated certificate authority.
    acls: enforces ACLs. Each has the arguments of `pyralog acl add`: "alice --producer --topic t".
    port: the Kafka port of node 1. Further nodes take the next ports.
    container_host: also listens on all interfaces, for containers that use this host name.
    """
    if not isinstance(topics, (list, tuple)):
        topics = [_topic_line(*each) for each in _items("topics", topics)]
    flags = {
        "nodes": [nodes],
        "topic": topics,
        "set": _pairs("settings", settings),
        "group": [_line(name, *_pairs("groups", each)) for name, each in _items("groups", groups)],
        "user": _pairs("users", users),
        "acl": _expect("acls", acls, list, tuple) or [],
        "port": [port],
        "container-host": [_expect("container_host", container_host, str)],
    }
    args = [f"--{flag}={each}" for flag in flags for each in flags[flag] if each is not None]
    return Cluster([*args, "--tls"] if _expect("tls", tls, bool) else args)
