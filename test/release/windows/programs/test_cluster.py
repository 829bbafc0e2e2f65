"""Starts a test cluster from the wheel, and stops a node and a dev cluster with Ctrl-C."""

import ctypes
import os
import signal
import ssl
import subprocess
import sys
import urllib.request

import pyralog


def press_ctrl_c(*args: str) -> str:
    """Runs a command until it is ready, and returns what it prints after Ctrl-C."""
    child = subprocess.Popen(
        [pyralog.executable(), *args],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )
    assert any(b"press Ctrl-C" in line for line in child.stdout)
    os.kill(0, signal.CTRL_C_EVENT)
    text = child.stdout.read().decode()
    assert child.wait() == 0, text
    return text


if sys.argv[1:] == ["in-console"]:
    # A CI runner may have disabled Ctrl-C for its descendants.
    ctypes.windll.kernel32.SetConsoleCtrlHandler(None, False)
    signal.signal(signal.SIGINT, lambda *_: None)
    assert '"stopped"' in press_ctrl_c("--set", "server.data_dir=interrupted")
    press_ctrl_c("dev", "--dir", "interrupted-dev")
    with open("interrupted-dev/node-1.log", encoding="utf8") as log:
        assert '"stopped"' in log.read()
    sys.exit()

with pyralog.start(topics=["orders"], tls=True) as cluster:
    context = ssl.create_default_context(cafile=cluster.ca_file)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    assert b"orders" in urllib.request.urlopen(f"{cluster.http_url}/v1/topics", context=context).read()
assert not cluster.directory.exists()

# Ctrl-C reaches every process of a console, so that part gets a console of its own.
result = subprocess.run(
    [sys.executable, __file__, "in-console"],
    stdin=subprocess.DEVNULL,
    capture_output=True,
    creationflags=subprocess.CREATE_NO_WINDOW,
    timeout=180,
)
assert result.returncode == 0, result.stderr.decode()
print("the wheel started a cluster, and Ctrl-C stopped the nodes")
