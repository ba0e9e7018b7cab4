"""A real kube-apiserver with its etcd, in a network of their own. `run` and benches/kubernetes share it."""

import atexit
import http.client
import json
import os
import pathlib
import random
import shutil
import socket
import ssl
import struct
import subprocess
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]
API_ADDRESS, API_PORT = "10.96.0.1", 6443
HTTPS_PORT = 8501
ADMIN_TOKEN = "the-administrator"


def isolate(*programs):
    """Continues in new namespaces, with nothing but loopback. All processes end with this one. Returns a new folder."""
    missing = [name for name in ("etcd", "kube-apiserver", "kubectl", "openssl", "ip", *programs) if not shutil.which(name)]
    if missing:
        sys.exit(f"error: {', '.join(missing)} must be in PATH: .ci/full --install kubernetes")
    if os.getpid() != 1:
        os.execvp("unshare", ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", sys.executable, "-B", *sys.argv])

    for name in [name for name in os.environ if name.lower().endswith("_proxy") or name.startswith(("CONSUL_", "KUBE"))]:
        del os.environ[name]
    sh("ip", "link", "set", "lo", "up")
    sh("ip", "address", "add", f"{API_ADDRESS}/32", "dev", "lo")

    folder = pathlib.Path(tempfile.mkdtemp(prefix="muster-kubernetes-"))
    folder.chmod(0o755)
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return folder


def sh(*words, text=None):
    done = subprocess.run([str(word) for word in words], input=text, capture_output=True, text=True)
    assert done.returncode == 0, f"{' '.join(map(str, words))}\n{done.stdout}{done.stderr}"
    return done.stdout


def spawn(log, *words, **options):
    with open(log, "a") as output:
        return subprocess.Popen([str(word) for word in words], stdin=subprocess.DEVNULL, stdout=output, stderr=output, **options)


def until(what, holds, seconds=90, interval=0.05):
    """Waits until `holds` returns something true, and returns that."""
    end = time.monotonic() + seconds
    while True:
        try:
            last = holds()
        except (OSError, http.client.HTTPException) as error:
            last = None
            failure = error
        else:
            failure = last
        if last:
            return last
        assert time.monotonic() < end, f"{what}: not within {seconds} s ({failure})"
        time.sleep(interval)


def ask(host, method, path, body=None, token="", port=8500, timeout=30):
    """The status and the body of an agent's response. Like a kubelet, it verifies no certificate."""
    if port == HTTPS_PORT:
        trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
        connection = http.client.HTTPSConnection(host, port, timeout=timeout, context=trusting)
    else:
        connection = http.client.HTTPConnection(host, port, timeout=timeout)
    try:
        connection.request(method, path, None if body is None else json.dumps(body), {"X-Consul-Token": token})
        response = connection.getresponse()
        text = response.read().decode()
        return response.status, json.loads(text) if "json" in response.getheader("content-type", "") and text else text
    finally:
        connection.close()


def resolve(host, name, port=8600):
    """The IPv4 addresses of a name."""
    question = b"".join(bytes([len(label)]) + label.encode() for label in name.split(".")) + b"\0\0\1\0\1"
    edns = b"\0\0\x29\x10\0\0\0\0\0\0\0"
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.settimeout(3)
        udp.sendto(struct.pack(">6H", random.getrandbits(16), 0, 1, 0, 0, 1) + question + edns, (host, port))
        answer = udp.recv(4096)
    if answer[3] & 15 not in (0, 3):
        raise OSError(f"{name} has the response code {answer[3] & 15}")

    # Each record is a pointer to the question, ten bytes, and the address.
    first = 12 + len(question) + 12
    return sorted(socket.inet_ntoa(answer[first + 16 * n :][:4]) for n in range(answer[7]))


def service(name, annotations=None, **spec):
    annotations = {f"consul.hashicorp.com/{key}": value for key, value in (annotations or {}).items()}
    spec = {"ports": [{"name": "http", "port": 80}], **spec}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "annotations": annotations}, "spec": spec}


def endpoint_slice(name, readiness):
    """What the controller would write for the pods of a Service. `readiness` is by address."""

    def endpoint(address, is_ready):
        pod = {"kind": "Pod", "namespace": "default", "name": f"{name}-{address.replace('.', '-')}"}
        return {"addresses": [address], "conditions": {"ready": is_ready}, "nodeName": "k1", "zone": "west-1", "targetRef": pod}

    return {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": 8080}],
        "endpoints": [endpoint(*pair) for pair in readiness.items()],
    }


class ControlPlane:
    PATHS = {
        "Service": "/api/v1/namespaces/default/services",
        "EndpointSlice": "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices",
        "Node": "/api/v1/nodes",
    }

    def __init__(self, folder):
        self.folder, self.certificate, self.key = folder, folder / "api.crt", folder / "api.key"
        request = "req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=kubernetes".split()
        sh("openssl", *request, "-addext", f"subjectAltName=IP:{API_ADDRESS}", "-keyout", self.key, "-out", self.certificate)
        (folder / "tokens.csv").write_text(f"{ADMIN_TOKEN},admin,1,system:masters\n")

        self.admin = self.kubeconfig("admin", ADMIN_TOKEN)
        self.start_etcd()
        self.start()

    def kubeconfig(self, name, token):
        cluster = {"server": f"https://{API_ADDRESS}:{API_PORT}", "certificate-authority": str(self.certificate)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": name}}],
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": name, "user": {"token": token}}],
        }
        path = self.folder / f"{name}.kubeconfig"
        path.write_text(json.dumps(config))
        return path

    def start_etcd(self):
        self.etcd = spawn(self.folder / "etcd.log", "etcd", "--data-dir", tempfile.mkdtemp(dir=self.folder))

    def start(self):
        self.connection = None
        self.server = spawn(
            self.folder / "kube-apiserver.log",
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--bind-address={API_ADDRESS}",
            f"--advertise-address={API_ADDRESS}",
            f"--secure-port={API_PORT}",
            f"--tls-cert-file={self.certificate}",
            f"--tls-private-key-file={self.key}",
            f"--token-auth-file={self.folder / 'tokens.csv'}",
            "--authorization-mode=RBAC",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-key-file={self.key}",
            f"--service-account-signing-key-file={self.key}",
            "--service-cluster-ip-range=10.96.0.0/16",
        )
        until("the API server is ready", lambda: self.call("GET", "/readyz")[0] == 200, seconds=180, interval=0.3)

    def stop(self):
        self.server.kill()
        self.server.wait()

    def rebuild(self):
        """A new, empty cluster at the same address."""
        self.stop()
        self.etcd.kill()
        self.etcd.wait()
        self.start_etcd()
        self.start()

    def call(self, method, path, body=None):
        if not self.connection:
            context = ssl.create_default_context(cafile=self.certificate)
            self.connection = http.client.HTTPSConnection(API_ADDRESS, API_PORT, context=context, timeout=60)

        connection, self.connection = self.connection, None
        headers = {"Authorization": f"Bearer {ADMIN_TOKEN}", "Content-Type": "application/json"}
        connection.request(method, path, body and json.dumps(body), headers)
        response = connection.getresponse()
        result, self.connection = (response.status, response.read().decode()), connection
        return result

    def create(self, item):
        status, text = self.call("POST", self.PATHS[item["kind"]], item)
        assert status == 201, text

    def replace(self, item):
        status, text = self.call("PUT", f"{self.PATHS[item['kind']]}/{item['metadata']['name']}", item)
        assert status == 200, text

    def kubectl(self, *words, text=None):
        return sh("kubectl", f"--kubeconfig={self.admin}", f"--cache-dir={self.folder / 'cache'}", *words, text=text)

    def read(self, *words):
        return json.loads(self.kubectl("get", "--namespace=muster", "--output=json", *words))

    def install(self):
        return self.kubectl("apply", "--kustomize", ROOT / "deploy/kubernetes", "--warnings-as-errors")

    def sync_token(self, *flags):
        """A token with only the shipped role."""
        return self.kubectl("create", "token", "muster-sync", "--namespace=muster", *flags).strip()
