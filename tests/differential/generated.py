"""Differences on inputs that are valid but for one change. A seed chooses which of all such inputs run.

The requests are those of the conformance cases, after the writes that precede them there. The commands are listed here.
The configurations are those of the conformance cases, and those in configurations.json.

A difference is named `generated WHAT PLACE CHANGE KIND`. Its kind is `stricter` if only Muster refuses the input,
`lenient` if only Consul does, and `effect` if both accept it and then differ. A `panic` of Muster always counts.
"""

import base64
import dataclasses
import json
import os
import random
import re
import subprocess
import tempfile
import uuid
import zlib

import agents
import effects
import mutations

# The share of each kind of input. Commands and configurations cost a process each.
SHARES = {"requests": 0.9, "commands": 0.05, "configurations": 0.05}
# They end or change the agent, wait, or report on the implementation.
SKIPPED = re.compile(
    r"/v1/(agent/(leave|monitor|reload|join|force-leave|token|self|metrics|host|members)|snapshot|operator|coordinate|event/list"
    r"|acl/(bootstrap|token/self)|status|internal)|[?&](index|hash|stream)\b"
)

# Parameters that wait, that replace the token, or that Consul lacks and so ignores.
NOT_ADDED = {"stream", "hash", "token", "at", "history", "fence", "sequence", "ttl", "ttl-refresh", "with-ttl", "member-tag"}
# It is part of most names, and differs for each input. Otherwise a lock-delay would outlast its input.
UNIQUE = "uq"


@dataclasses.dataclass(frozen=True)
class Outcome:
    is_accepted: bool
    # The response or the output, where they are comparable.
    result: object
    state: dict
    message: str

    def difference_from(self, ours):
        """The kind of difference between Consul's outcome and `ours`, with a detail."""
        if "panic" in ours.message:
            return "panic", ours.message
        if self.is_accepted != ours.is_accepted:
            return ("stricter", ours.message) if self.is_accepted else ("lenient", self.message)
        found = effects.difference(self.state, ours.state)
        if self.is_accepted and not found:
            found = effects.first_difference(self.result, ours.result, "result")
        return found and ("effect", found)


def conformance_cases(root):
    for path in sorted((root / "tests/conformance/cases").glob("*.json")):
        area = json.loads(path.read_text())
        for case in area["cases"]:
            yield case, area.get("agent", {}) | case.get("agent", {})


def constant(name):
    """The value of a variable that no step saves, or None."""
    kind, _, label = name.partition(":")
    number = sum(label.encode()) % 250 + 1
    values = {
        "u": UNIQUE, "node": agents.NODE, "dc": "dc1", "addr": "127.0.0.9", "fixture": "127.0.0.1:9", "tcp": "9",
        "uuid": str(uuid.uuid5(uuid.NAMESPACE_OID, label)), "ip": f"10.0.0.{number}",
    }
    return values.get(kind)


def filled(value, lookup):
    """`value` with the variables that `lookup` knows."""
    if isinstance(value, dict):
        return {filled(key, lookup): filled(inner, lookup) for key, inner in value.items()}
    if isinstance(value, list):
        return [filled(item, lookup) for item in value]
    if not isinstance(value, str):
        return value

    whole = re.fullmatch(r"\$\{([^}]+)\}", value)
    if whole and lookup(whole[1]) is not None:
        return lookup(whole[1])
    return re.sub(r"\$\{([^}]+)\}", lambda found: str(lookup(found[1]) or found[0]), value)


def play(agent, steps, areas):
    """Plays the steps, and returns the outcome of the last."""
    text = json.dumps(steps)
    suffix = str(zlib.crc32(text.encode()))

    saved = {}
    for step in json.loads(re.sub(UNIQUE, lambda found: found[0] + suffix, text, flags=re.I)):
        # A change of letter case applies to the variable's value.
        step = filled(step, lambda name: saved.get(name) or name.isupper() and str(saved.get(name.lower(), "")).upper() or None)
        body = json.dumps(step["body"]).encode() if "body" in step else step.get("text", "").encode()
        body = base64.b64decode(step["b64"]) if "b64" in step else body
        status, index, text = agent.send(step.get("method", "GET"), step["path"], body)

        try:
            result = json.loads(text)
        except ValueError:
            result = text
        for name, source in step.get("save", {}).items():
            saved[name] = index if source.startswith("header:") else at_path(result, source.partition(":")[2])

    # A prepared query shuffles its instances, so only the number of those within a limit is comparable.
    if re.search(r"/execute\?.*limit=", step["path"]) and isinstance(result, dict):
        result["Nodes"] = len(result["Nodes"] or [])

    return Outcome(200 <= status < 300, effects.normalized(result, agent.ip), effects.take(agent, areas), f"{status} {text}")


def at_path(document, path):
    try:
        for key in filter(None, path.split(".")):
            document = document[int(key) if isinstance(document, list) else key]
        return document
    except (LookupError, TypeError, ValueError):
        return None


def routes(root):
    """Each route, longest first, with whether a name follows it and its parameters by method."""
    document = json.loads((root / "docs/reference/openapi.json").read_text())

    def names(operation):
        given = [at_path(document, it["$ref"][2:].replace("/", ".")) if "$ref" in it else it for it in operation.get("parameters", [])]
        return [it["name"] for it in given if it["in"] == "query"]

    found = {}
    for template, item in document["paths"].items():
        by_method = found.setdefault(template.split("{")[0], {})
        by_method |= {method.upper(): names(it) for method, it in item.items() if isinstance(it, dict)}
    return sorted(found.items(), key=lambda route: -len(route[0]))


def request_inputs(root):
    """Each valid request as (what, its steps, all their changes)."""
    known_routes = routes(root)

    for case, agent in conformance_cases(root):
        if agent.get("files") or set(agent.get("config", {})) - {"acl", "enable_script_checks"}:
            continue

        earlier = []
        for step in filled(case["steps"], constant):
            is_plain = "path" in step and not {"background", "fill", "body_var"} & step.keys() and "$repeat" not in str(step)
            # The agent's own rows could not be put back.
            writes_own_node = re.search("catalog|txn", step.get("path", "")) and f'"{agents.NODE}"' in json.dumps(step.get("body"))
            if not is_plain or writes_own_node or SKIPPED.search(step["path"]) or step.get("expect", {}).get("status", 200) != 200:
                continue

            path, _, query = step["path"].partition("?")
            method = step.get("method", "GET")
            route, parameters = next(route for route in known_routes if path.startswith(route[0]))
            optional = set(parameters.get(method, [])) - NOT_ADDED

            changes = [(*it, {"path": new}) for *it, new in mutations.of_target(route, path[len(route):], query, optional)]
            changes += [(*it, {"body": new}) for *it, new in mutations.of_document(step.get("body"))]
            changed = [(place, kind, [*earlier, step | change]) for place, kind, change in changes]
            yield f"{method} {route}", [*earlier, step], changed

            if method != "GET" or "save" in step:
                earlier.append(step)


def run_request(agent, steps, valid):
    areas = set().union(*(effects.areas_of(step.get("method", "GET"), step["path"]) for step in valid))
    try:
        return play(agent, steps, areas)
    except OSError as error:
        # Consul may keep a lock that it held when it panicked.
        agent.start()
        return Outcome(False, None, {}, f"a panic or a hang: {error}")


# What the commands find.
FIXTURE = [
    {"method": "PUT", "path": "/v1/kv/app/a", "text": "1"},
    {"method": "PUT", "path": "/v1/kv/app/b/c", "text": "2"},
    {"method": "PUT", "path": "/v1/agent/service/register", "body": {"Name": "web", "Port": 80, "Tags": ["v1"]}},
    {"method": "PUT", "path": "/v1/acl/policy", "body": {"Name": "reader", "Rules": 'key "a" { policy = "read" }'}},
    {"method": "PUT", "path": "/v1/acl/role", "body": {"Name": "app"}},
]
COMMANDS = {
    "kv get": ["app/a", "-recurse app/", "-keys -separator=/ app/", "-base64 -datacenter=dc1 -stale app/a"],
    "kv put": ["app/new x", "-flags=42 app/a x", "-cas -modify-index=1 app/a x", "-base64 app/new eA=="],
    "kv delete": ["app/a", "-recurse app/b"],
    "kv export": ["app/"],
    "kv import": ['[{"key":"in/a","flags":1,"value":"eA=="}]'],
    "catalog nodes": ["-service=web -near=_agent", "-node-meta=rack=r1"],
    "catalog services": ["-node=one -tags"],
    "catalog datacenters": [""],
    "services register": ["-name=db -id=db1 -port=5432 -address=10.0.0.5 -tag=a -meta=k=v", "-name=db -tagged-address=wan=10.0.0.6:80"],
    "services deregister": ["-id=web"],
    "maint": ["-enable -service=web -reason=why", "-disable -service=web", ""],
    "members": ["-status=alive"],
    "event": ["-name=deploy -node=one -service=web -tag=v1 payload"],
    "watch": ["-type=key -key=app/a", "-type=keyprefix -prefix=app/", "-type=service -service=web -tag=v1", "-type=checks -state=passing"],
    "acl policy create": ["-name=new -description=text -valid-datacenter=dc1"],
    "acl policy read": ["-name=reader"],
    "acl policy delete": ["-name=reader"],
    "acl role create": ["-name=new -policy-name=reader -service-identity=web:dc1"],
    "acl token create": ["-description=text -policy-name=reader -role-name=app -expires-ttl=1h"],
    "operator raft list-peers": ["-stale"],
    "operator autopilot get-config": [""],
    "snapshot save": ["out.snap"],
}
# Commands whose output is the same text in every version of Consul.
COMPARED_OUTPUT = {"kv get", "kv export", "catalog services", "catalog datacenters"}


def zero_values(consul, command):
    """The flags of Consul's command that take a value, each with the zero of its type."""
    usage = subprocess.run([consul, *command.split(), "-help"], capture_output=True, text=True)
    flags = re.findall(r"^  (-[\w-]+)=<(\w+)>", usage.stdout + usage.stderr, re.M)
    return {flag: {"int": "0", "uint": "0", "duration": "0s"}.get(kind, "") for flag, kind in flags}


def command_inputs(consul):
    for command, lines in COMMANDS.items():
        optional = zero_values(consul, command)
        for arguments in map(str.split, lines):
            changes = mutations.of_arguments(arguments, optional)
            yield command, (command, arguments), [(place, kind, (command, new)) for place, kind, new in changes]


def run_command(agent, line, _):
    command, arguments = line
    areas = {"acl"} if command.startswith("acl") else {"kv"} if "kv" in command or "-type=key" in str(arguments).lower() else {"agent"}
    for step in FIXTURE:
        if effects.areas_of(step["method"], step["path"]) <= areas:
            agent.send(step["method"], step["path"], step.get("text", json.dumps(step.get("body"))).encode())

    environment = os.environ | {"CONSUL_HTTP_ADDR": f"{agent.ip}:8500", "CONSUL_HTTP_TOKEN": agents.TOKEN}
    with tempfile.TemporaryDirectory() as folder:
        # `snapshot save` is given a file in this folder, whatever its name has become.
        arguments = [folder + it if command == "snapshot save" and it.startswith("/") else it for it in arguments]
        done = subprocess.run(
            [agent.program, *command.split(), *arguments],
            cwd=folder, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60,
        )

    output = done.stdout.split() if command in COMPARED_OUTPUT else None
    if command == "watch" and done.returncode == 0:
        output = effects.normalized(json.loads(done.stdout or "null"), agent.ip)
    return Outcome(done.returncode == 0, output, effects.take(agent, areas), done.stderr)


def configuration_inputs(root):
    documents = []
    for _, agent in conformance_cases(root):
        documents += [agent.get("config"), *agent.get("files", {}).values()]
    documents += json.loads((root / "tests/differential/configurations.json").read_text())

    distinct = {json.dumps(filled(it, constant)) for it in documents if isinstance(it, dict) and it}
    for document in (json.loads(text) for text in sorted(distinct) if "${" not in text):
        yield "config", document, list(mutations.of_document(document))


def run_configuration(agent, document, _):
    error = agents.validate(agent.program, document)
    return Outcome(error is None, None, {}, error or "")


def compare(inputs, count, rng, run, muster, consul):
    """Runs `count` of the changed inputs. Those of a valid input on which the two already differ say nothing."""
    inputs = list(inputs)
    changed = {json.dumps(change[2]): (at, change) for at, (_, _, changes) in enumerate(inputs) for change in changes}
    changed = list(changed.values())
    rng.shuffle(changed)

    is_usable, compared = {}, 0
    for at, (place, kind, new) in changed:
        what, valid, _ = inputs[at]
        if at not in is_usable:
            theirs = run(consul, valid, valid)
            is_usable[at] = theirs.is_accepted and not theirs.difference_from(run(muster, valid, valid))
        if compared == count:
            break
        if not is_usable[at]:
            continue

        compared += 1
        found = run(consul, new, valid).difference_from(run(muster, new, valid))
        # Consul's agent refuses much that its `validate` accepts.
        if found and run is run_configuration and found[0] == "stricter" and not agents.starts(consul.program, new):
            found = None
        if found:
            shown = {key: new[-1][key] for key in ("path", "body") if key in new[-1]} if run is run_request else new
            yield f"generated {what} {place.lstrip('.') or 'item'} {kind} {found[0]}", f"{found[1]} <- {json.dumps(shown, ensure_ascii=False)}"

    usable = sum(is_usable.values())
    print(f"{compared} of {len(changed)} changed inputs, from {usable} of {len(is_usable)} valid ones", flush=True)


def differences(root, muster, consul, seed, count):
    rng = random.Random(seed)
    parts = {
        "requests": (request_inputs(root), run_request),
        "commands": (command_inputs(consul.program), run_command),
        "configurations": (configuration_inputs(root), run_configuration),
    }
    for name, (inputs, run) in parts.items():
        if name in os.environ.get("DIFFERENTIAL_ONLY", name):
            yield from compare(inputs, round(count * SHARES[name]), rng, run, muster, consul)
