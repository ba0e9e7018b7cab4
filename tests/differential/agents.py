"""Starts a Muster or a Consul agent, and talks to it."""

import contextlib
import http.client
import json
import pathlib
import subprocess
import tempfile
import time

START_TIMEOUT = 20
TOKEN = "0f0f0f0f-0000-4000-8000-000000000001"


def server_config(folder, ip="127.0.0.1"):
    return {
        "server": True, "node_name": "one", "data_dir": f"{folder}/data", "bind_addr": ip, "client_addr": ip,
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

    def __init__(self, ip):
        self.ip = ip

    def ask(self, method, path, body=None):
        """Returns the status, the index and the body."""
        connection = http.client.HTTPConnection(self.ip, 8500, timeout=30)
        try:
            connection.request(method, path, None if body is None else json.dumps(body), {"X-Consul-Token": TOKEN})
            response = connection.getresponse()
            return response.status, response.getheader("X-Consul-Index"), response.read().decode(errors="replace")
        finally:
            connection.close()

    def json(self, method, path, body=None):
        status, _, text = self.ask(method, path, body)
        assert status == 200, f"{method} {path} at {self.ip}: {status} {text}"
        return json.loads(text or "null")

    def is_ready(self):
        try:
            return "passing" in self.ask("GET", "/v1/health/service/consul")[2]
        except OSError:
            return False


@contextlib.contextmanager
def server(program, ip):
    acl = {"enabled": True, "default_policy": "deny", "tokens": {"master": TOKEN, "agent": TOKEN}}
    config = {"bootstrap": True, "primary_datacenter": "dc1", "disable_coordinates": True, "acl": acl}

    with tempfile.TemporaryDirectory() as folder:
        log = pathlib.Path(folder, "log")
        with spawned(program, write_files(folder, [server_config(folder, ip), config]), log):
            agent = Server(ip)
            deadline = time.monotonic() + START_TIMEOUT
            while not agent.is_ready():
                assert time.monotonic() < deadline, f"{program} has not started:\n{log.read_text()}"
                time.sleep(0.1)
            yield agent
