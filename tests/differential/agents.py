"""Starts a Muster or a Consul agent, and talks to it."""

import contextlib
import http.client
import json
import pathlib
import socket
import subprocess
import tempfile
import time

START_TIMEOUT = 20
NODE = "one"
# The descriptions of the token below, in Consul and in Muster.
MANAGEMENT_TOKENS = ("Master Token", "Initial Management Token")
TOKEN = "0f0f0f0f-0000-4000-8000-000000000001"


def server_config(folder, ip="127.0.0.1"):
    return {
        "server": True, "node_name": NODE, "data_dir": f"{folder}/data", "bind_addr": ip, "client_addr": ip,
        "disable_update_check": True, "performance": {"raft_multiplier": 1},
    }


def write_files(folder, configs):
    """Writes one file for each configuration, in their order."""
    directory = pathlib.Path(folder, "config")
    directory.mkdir()
    for number, config in enumerate(configs):
        (directory / f"{number}.json").write_text(json.dumps(config))
    return directory


def validate(program, config):
    """The error of `validate` for a server with this file, or None."""
    with tempfile.TemporaryDirectory() as folder:
        directory = write_files(folder, [server_config(folder), config])
        result = subprocess.run([program, "validate", directory], cwd=folder, capture_output=True, text=True)
        return None if result.returncode == 0 else " ".join((result.stderr + result.stdout).replace(folder, "").split())


def starts(program, config):
    """Whether a server with this file prints its banner, and is still running a moment later."""
    with tempfile.TemporaryDirectory() as folder:
        directory = write_files(folder, [server_config(folder), config])
        log = pathlib.Path(folder, "log")
        with spawned(program, directory, log) as process:
            deadline = time.monotonic() + START_TIMEOUT
            while "agent running!" not in log.read_text(errors="replace"):
                if process.poll() is not None or time.monotonic() > deadline:
                    return False
                time.sleep(0.05)

            try:
                process.wait(timeout=0.5)
            except subprocess.TimeoutExpired:
                return True
            return False


@contextlib.contextmanager
def spawned(program, directory, log):
    with open(log, "w") as output:
        process = subprocess.Popen([program, "agent", f"-config-dir={directory}"], cwd=log.parent, stdout=output, stderr=output)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


class Server:
    """A single server with ACLs, which is asked with its management token."""

    def __init__(self, program, ip):
        self.program, self.ip = program, ip
        self.running = contextlib.ExitStack()

    def start(self):
        """Starts it with an empty state, in place of the process that runs."""
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"master": TOKEN, "agent": TOKEN}}
        config = {"bootstrap": True, "primary_datacenter": "dc1", "disable_coordinates": True, "acl": acl}
        config |= {"log_level": "err", "enable_script_checks": True}

        self.running.close()
        folder = self.running.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm"))
        log = pathlib.Path(folder, "log")
        self.running.enter_context(spawned(self.program, write_files(folder, [server_config(folder, self.ip), config]), log))

        deadline = time.monotonic() + START_TIMEOUT
        while not self.is_ready():
            assert time.monotonic() < deadline, f"{self.program} has not started:\n{log.read_text()}"
            time.sleep(0.1)

    def ask(self, method, path, body=None):
        """Returns the status, the index and the body."""
        return self.send(method, path, b"" if body is None else json.dumps(body).encode())

    def send(self, method, target, body):
        """Like `ask`, but sends the target and the body as they are."""
        head = f"{method} {target} HTTP/1.1\r\nHost: {self.ip}\r\nX-Consul-Token: {TOKEN}\r\nContent-Length: {len(body)}\r\n"

        # The agent closes first, so that thousands of requests do not use up this side's ports.
        with socket.create_connection((self.ip, 8500), timeout=15) as connection:
            connection.sendall(f"{head}Connection: close\r\n\r\n".encode() + body)
            response = http.client.HTTPResponse(connection, method=method)
            response.begin()
            return response.status, response.getheader("X-Consul-Index"), response.read().decode(errors="replace")

    def json(self, method, path, body=None):
        status, _, text = self.ask(method, path, body)
        assert status == 200, f"{method} {path} at {self.ip}: {status} {text}"
        return json.loads(text or "null")

    def is_ready(self):
        """Whether its node is complete: the leader registers it, and anti-entropy adds the tagged addresses later."""
        try:
            instances = self.ask("GET", "/v1/health/service/consul")[2]
        except OSError:
            return False
        return "passing" in instances and '"wan"' in instances


@contextlib.contextmanager
def server(program, ip):
    agent = Server(program, ip)
    with agent.running:
        agent.start()
        yield agent
