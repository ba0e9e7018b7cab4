"""Differences over HTTP: statuses, empty collections, and the blocking queries that a write wakes."""

import concurrent.futures
import json
import re
import time

METHODS = ["GET", "HEAD", "OPTIONS", "PUT", "POST", "DELETE"]
# These end the agent or never end.
UNPROBED = ["/v1/agent/leave", "/v1/agent/monitor", "/debug/pprof/{profile}"]
UNKNOWN_ID = "0f0f0f0f-0000-4000-8000-00000000000f"
SEGMENTS = {"id": UNKNOWN_ID, "accessor": UNKNOWN_ID, "address": "127.0.0.1:1", "state": "any"}


def statuses(root, muster, consul):
    """Each path of the OpenAPI document with each method, and without a body."""
    paths = json.loads((root / "docs/reference/openapi.json").read_text())["paths"]

    for template in (path for path in paths if path not in UNPROBED):
        path = re.sub(r"\{(\w+)\}", lambda name: SEGMENTS.get(name[1], "none"), template)
        theirs = {method: consul.ask(method, path) for method in METHODS}
        ours = {method: muster.ask(method, path) for method in METHODS}

        # Consul answers OPTIONS for every route that it has.
        if theirs["OPTIONS"][0] != 200:
            continue
        for method in METHODS:
            if ours[method][0] != theirs[method][0]:
                yield f"status {method} {template} {theirs[method][0]} {ours[method][0]}", f"{theirs[method][2][:80]} / {ours[method][2][:80]}"


SERVICE = {"ID": "e", "Service": "e", "Tags": [], "Meta": {}, "TaggedAddresses": {}}
QUERY = {"Service": "e", "Tags": [], "NodeMeta": {}, "ServiceMeta": {}, "IgnoreCheckIDs": [], "Failover": {"Datacenters": []}}
LINKS = {"Policies": [], "ServiceIdentities": []}
# A write with empty collections, and the reads that show them.
READ_BACKS = [
    ("PUT", "catalog/register", {"Node": "e", "Address": "10.0.0.1", "NodeMeta": {}, "TaggedAddresses": {}, "Service": SERVICE},
     ["catalog/node/e", "catalog/service/e", "health/service/e"]),
    ("PUT", "agent/service/register", {"Name": "f", "Tags": [], "Meta": {}, "Checks": []}, ["agent/service/f"]),
    ("PUT", "acl/policy", {"Name": "e", "Datacenters": []}, ["acl/policies"]),
    ("PUT", "acl/role", {"Name": "e", **LINKS}, ["acl/roles"]),
    ("PUT", "acl/token", {"AccessorID": UNKNOWN_ID, "Roles": [], **LINKS}, [f"acl/token/{UNKNOWN_ID}"]),
    ("PUT", "session/create", {"Node": "e", "NodeChecks": [], "ServiceChecks": []}, ["session/list"]),
    ("POST", "query", {"Name": "e", "Service": QUERY}, ["query", "query/e/execute"]),
]


def empty_values(value, path=""):
    """The fields that are null, an empty list or an empty map."""
    if value in (None, [], {}):
        yield path, json.dumps(value)
    elif isinstance(value, dict):
        for name, inner in value.items():
            yield from empty_values(inner, f"{path}.{name}")
    elif isinstance(value, list):
        rows = [row for row in value if not isinstance(row, dict) or row.get("Name", "e") in ("e", "")]
        for row in rows:
            yield from empty_values(row, path)


def read_backs(muster, consul):
    for method, path, body, reads in READ_BACKS:
        for agent in muster, consul:
            agent.json(method, f"/v1/{path}", body)

        for read in reads:
            ours, theirs = (dict(empty_values(agent.json("GET", f"/v1/{read}"))) for agent in (muster, consul))
            for field, value in theirs.items():
                if ours.get(field) != value:
                    yield f"read-back {read.replace(UNKNOWN_ID, 'ID')} {field[1:]} {value} {ours.get(field, 'absent')}", ""


def instance(name="web", identifier="web1", node="a", **fields):
    return {"Node": node, "Address": "10.0.0.1", "Service": {"ID": identifier, "Service": name, **fields}}


def check(status, output=""):
    definition = {"CheckID": "up", "Name": "up", "ServiceID": "web1", "Status": status, "Output": output}
    return {"Node": "a", "Address": "10.0.0.1", "Check": definition}


REGISTER = "PUT catalog/register"
# Each kind of write. They build on each other.
WRITES = {
    "new-service": (REGISTER, instance()),
    "new-instance": (REGISTER, instance(identifier="web2")),
    "instance-address": (REGISTER, instance(Address="10.0.0.2")),
    "instance-meta": (REGISTER, instance(Address="10.0.0.2", Meta={"v": "2"})),
    "instance-tags": (REGISTER, instance(Tags=["v2"])),
    "same-instance": (REGISTER, instance(Tags=["v2"])),
    "other-service": (REGISTER, instance("db", "db1", "b")),
    "new-check": (REGISTER, check("passing")),
    "check-output": (REGISTER, check("passing", "fine")),
    "check-status": (REGISTER, check("critical")),
    "node-address": (REGISTER, {"Node": "a", "Address": "10.0.0.3"}),
    "remove-instance": ("PUT catalog/deregister", {"Node": "a", "ServiceID": "web2"}),
    "new-session": ("PUT session/create", {"Node": "a", "Checks": []}),
    "remove-node": ("PUT catalog/deregister", {"Node": "a"}),
    "new-key": ("PUT kv/app/a", 1),
    "key-value": ("PUT kv/app/a", 2),
    "same-value": ("PUT kv/app/a", 2),
    "other-key": ("PUT kv/other", 1),
    "remove-key": ("DELETE kv/app/a", None),
    "new-query": ("POST query", {"Name": "web", "Service": {"Service": "web"}}),
    "new-policy": ("PUT acl/policy", {"Name": "p"}),
    "new-event": ("PUT event/fire/deploy", None),
}
WATCHES = [
    "catalog/services", "catalog/nodes", "catalog/service/web", "catalog/node/a", "health/service/web",
    "health/service/web?passing", "health/checks/web", "health/node/a", "health/state/any", "health/state/critical",
    "kv/app/a", "kv/app/?recurse", "kv/app/?keys", "session/list", "query", "acl/policies", "event/list",
]
WAIT = 4


def watch(agent, path, seen):
    """Whether the query returned before its timeout, and whether its result differs."""
    began = time.monotonic()
    separator = "&" if "?" in path else "?"
    _, _, body = agent.ask("GET", f"/v1/{path}{separator}index={seen[1]}&wait={WAIT}s")
    return time.monotonic() - began < WAIT, body != seen[2]


def wake_ups(muster, consul):
    agents = muster, consul

    for name, (line, body) in WRITES.items():
        method, path = line.split()
        seen = {(agent, query): agent.ask("GET", f"/v1/{query}") for agent in agents for query in WATCHES}

        with concurrent.futures.ThreadPoolExecutor(len(seen)) as pool:
            waiting = {place: pool.submit(watch, *place, answer) for place, answer in seen.items()}
            # A query that arrives after the write would return at once, whatever wakes it.
            time.sleep(1)
            for agent in agents:
                agent.json(method, f"/v1/{path}", body)

        for query in WATCHES:
            (is_woken, _), (is_expected, has_changed) = (waiting[agent, query].result() for agent in agents)
            if is_woken != is_expected:
                kind = "wakes" if is_woken else "misses" if has_changed else "sleeps"
                yield f"{kind} {query} {name}", ""
