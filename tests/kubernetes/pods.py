"""Stands in for the kubelet. A pod is its template's command, as its user, in a root folder and a network of its own."""

import base64
import itertools
import os
import pathlib
import re
import shutil
import signal

from control_plane import API_ADDRESS, API_PORT, HTTPS_PORT, ask, sh, spawn

GATEWAY = "10.244.0.1"
SERVICE_ACCOUNT = "var/run/secrets/kubernetes.io/serviceaccount"


class Kubelet:
    def __init__(self, plane, muster):
        self.plane, self.pods, self.numbers = plane, {}, itertools.count(2)

        # The image: the binary, with the libraries that a development build needs.
        self.image = plane.folder / "image"
        for source, target in [(muster, "/bin/muster"), *((it, it) for it in re.findall(r"(/\S+) \(0x", sh("ldd", muster)))]:
            copy = self.image / target.lstrip("/")
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(source, copy)

        sh("ip", "link", "add", "pods", "type", "bridge")
        sh("ip", "address", "add", f"{GATEWAY}/24", "dev", "pods")
        sh("ip", "link", "set", "pods", "up")

    def start(self, name, template):
        """With a new address, and the volume that a pod of this name had."""
        self.pods[name] = Pod(self, name, template, f"10.244.0.{next(self.numbers)}")
        self.publish()
        self.pods[name].run()
        return self.pods[name]

    def delete(self, name, how=signal.SIGTERM):
        pod = self.pods.pop(name)
        self.publish()
        return pod.end(how)

    def addresses(self, service):
        selector = service["spec"]["selector"].items()
        selected = [pod for pod in self.pods.values() if selector <= pod.template["metadata"]["labels"].items()]
        has_all = service["spec"].get("publishNotReadyAddresses")
        return [pod.address for pod in selected if has_all or pod.passes("readinessProbe")]

    def publish(self):
        """Stands in for the cluster's DNS, and for the addresses of Services."""
        if not hasattr(self, "services"):
            self.services = self.plane.read("services")["items"]

        lines = [f"{address} {it['metadata']['name']}\n" for it in self.services for address in self.addresses(it)]
        for pod in self.pods.values():
            pod.write("etc/hosts", "127.0.0.1 localhost\n" + "".join(lines))


class Pod:
    def __init__(self, kubelet, name, template, address):
        self.name, self.template, self.address, self.process = name, template, address, None
        self.plane, self.spec = kubelet.plane, template["spec"]
        (self.container,) = self.spec["containers"]
        self.root, self.log = self.plane.folder / name, self.plane.folder / f"{name}.log"

        if not self.root.exists():
            shutil.copytree(kubelet.image, self.root, copy_function=os.link)
            (self.root / "proc").mkdir()
        self.write("etc/host.conf", "multi on\n")
        self.write("etc/nsswitch.conf", "hosts: files\n")
        for mount in self.container.get("volumeMounts", []):
            self.mount(mount)
        if self.spec.get("automountServiceAccountToken", True):
            self.write(f"{SERVICE_ACCOUNT}/ca.crt", self.plane.certificate.read_text())
            self.write(f"{SERVICE_ACCOUNT}/token", self.plane.sync_token())

    def write(self, path, text):
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        new = file.with_name("new")
        new.write_text(text)
        new.replace(file)

    def secret(self, name):
        found = self.plane.read("secrets", f"--field-selector=metadata.name={name}")["items"]
        return {key: base64.b64decode(value).decode() for it in found for key, value in it["data"].items()}

    def mount(self, mount):
        folder = self.root / mount["mountPath"].lstrip("/")
        folder.mkdir(exist_ok=True)
        volume = next((it for it in self.spec["volumes"] if it["name"] == mount["name"]), {})

        if "configMap" in volume:
            files = self.plane.read("configmap", volume["configMap"]["name"])["data"]
        elif "secret" in volume:
            files = self.secret(volume["secret"]["secretName"])
            assert files or volume["secret"].get("optional"), f"{self.name} waits for its Secret"
            if "items" in volume["secret"]:
                files = {it["path"]: files[it["key"]] for it in volume["secret"]["items"]}
        else:
            # A claimed volume belongs to root, and its group may write.
            files = {}
            os.chown(folder, 0, self.spec["securityContext"]["fsGroup"])
            folder.chmod(0o2775)
        for name, text in files.items():
            self.write(f"{mount['mountPath']}/{name}", text)

    def environment(self):
        variables = {"KUBERNETES_SERVICE_HOST": API_ADDRESS, "KUBERNETES_SERVICE_PORT": str(API_PORT)}
        for variable in self.container["env"]:
            source = variable.get("valueFrom", {})
            if "fieldRef" in source:
                value = {"metadata.name": self.name, "status.podIP": self.address}[source["fieldRef"]["fieldPath"]]
            elif "secretKeyRef" in source:
                value = self.secret(source["secretKeyRef"]["name"]).get(source["secretKeyRef"]["key"])
            else:
                value = variable["value"]
            if value is not None:
                variables[variable["name"]] = value
        return variables

    def run(self):
        variables, user = self.environment(), self.spec["securityContext"]
        command = [re.sub(r"\$\((\w+)\)", lambda it: variables[it[1]], word) for word in self.container["command"]]

        link = "pod" + self.address.split(".")[-1]
        script = f"""
            ip link add eth0 type veth peer name {link} netns 1 && nsenter --target 1 --net ip link set {link} master pods up
            ip link set lo up && ip address add {self.address}/24 dev eth0 && ip link set eth0 up && ip route add default via {GATEWAY}
            hostname {self.name}
            exec unshare --pid --fork --kill-child --mount-proc={self.root}/proc \\
                chroot --userspec={user["runAsUser"]}:{user["runAsGroup"]} {self.root} "$@"
        """
        environment = {**variables, "PATH": os.environ["PATH"]}
        self.process = spawn(self.log, "unshare", "--net", "--uts", "sh", "-ec", script, "pod", *command, env=environment)

    def end(self, how):
        """Sends the container's first process a signal, and returns its exit code."""
        children = pathlib.Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
        for child in children.read_text().split() if self.process.poll() is None else []:
            os.kill(int(child), how)
        return self.process.wait(self.spec["terminationGracePeriodSeconds"])

    def passes(self, probe):
        if probe not in self.container:
            return True
        settings = self.container[probe]
        port = next(it["containerPort"] for it in self.container["ports"] if it["name"] == settings["httpGet"]["port"])
        assert (settings["httpGet"]["scheme"] == "HTTPS") == (port == HTTPS_PORT)
        try:
            status, _ = ask(self.address, "GET", settings["httpGet"]["path"], port=port, timeout=settings["timeoutSeconds"])
        except OSError:
            return False
        return 200 <= status < 400

    def said(self, text):
        return self.log.read_text().count(text)
