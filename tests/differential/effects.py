"""What an input has done to an agent, in a form that can be compared, and how that is undone."""

import json
import re
import urllib.parse

import agents

UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.I)
# They differ from run to run, or with the time at which a check runs.
VOLATILE = {"CreateIndex", "ModifyIndex", "Index", "CreateTime", "ExpirationTime", "Hash", "ContentHash", "LTime", "LastContact"}
BUILT_IN = ("00000000-0000-0000-0000-", agents.TOKEN)


def normalized(value, ip):
    """Without indexes, drawn IDs and the agent's own address. Empty values are all None, and lists have no order."""
    if isinstance(value, dict):
        is_probed = value.get("Type") in ("http", "tcp", "grpc", "script", "alias") or value.get("Output") == "No checks found."
        dropped = VOLATILE | ({"Status", "Output"} if is_probed else set())
        return {key: normalized(inner, ip) for key, inner in value.items() if key not in dropped} or None
    if isinstance(value, list):
        return sorted((normalized(item, ip) for item in value), key=identity) or None
    if isinstance(value, str):
        return UUID.sub("UUID", value).replace(ip, "OWN") or None
    return value or None


def identity(item):
    """Orders rows by the fields that every version of Consul has."""
    if not isinstance(item, dict):
        return json.dumps(item)
    names = ("Key", "Node", "Service", "ServiceID", "CheckID", "ID", "Name", "Description", "TTL", "KV", "Check", "Behavior", "LockDelay")
    return " ".join(identity(item.get(name)) for name in names)


def first_difference(theirs, ours, place=""):
    """Only fields that Consul has count, and those that it leaves empty may be missing."""
    if isinstance(theirs, dict) and isinstance(ours, dict):
        keys = theirs.keys() | (ours.keys() if place in ("agent/services", "agent/checks") else set())
        found = (first_difference(theirs.get(key), ours.get(key), f"{place}.{key}") for key in sorted(keys))
    elif isinstance(theirs, list) and isinstance(ours, list) and len(theirs) == len(ours):
        found = (first_difference(one, other, place) for one, other in zip(theirs, ours))
    elif theirs == ours or is_blank(theirs) and is_blank(ours):
        return None
    else:
        return f"{place}: {json.dumps(theirs, ensure_ascii=False)[:90]} / {json.dumps(ours, ensure_ascii=False)[:90]}"
    return next(filter(None, found), None)


def is_blank(value):
    return value is None or isinstance(value, dict) and all(map(is_blank, value.values()))


def quoted(name):
    return urllib.parse.quote(name, safe="")


def remove_keys(agent, _):
    agent.ask("DELETE", "/v1/kv/?recurse")


def remove_nodes(agent, nodes):
    for node in nodes:
        if node["Node"] != agents.NODE:
            agent.ask("PUT", "/v1/catalog/deregister", {"Node": node["Node"]})


def remove_by_path(method, route, field):
    def remove(agent, rows):
        for row in rows.values() if isinstance(rows, dict) else rows:
            if not row[field].startswith(BUILT_IN):
                agent.ask(method, f"/v1/{route}/{quoted(row[field])}")
    return remove


# For each area the reads that show its state, each with the function that removes its rows.
TABLES = {
    "kv": {"kv/?recurse": remove_keys},
    "session": {"session/list": remove_by_path("PUT", "session/destroy", "ID")},
    "query": {"query": remove_by_path("DELETE", "query", "ID")},
    "agent": {
        "agent/services": remove_by_path("PUT", "agent/service/deregister", "ID"),
        "agent/checks": remove_by_path("PUT", "agent/check/deregister", "CheckID"),
    },
    "catalog": {"internal/ui/nodes": remove_nodes},
    "acl": {
        "acl/tokens": remove_by_path("DELETE", "acl/token", "AccessorID"),
        "acl/roles": remove_by_path("DELETE", "acl/role", "ID"),
        "acl/policies": remove_by_path("DELETE", "acl/policy", "ID"),
    },
}


def areas_of(method, path):
    """The areas that a request may change."""
    area = path.split("?")[0].strip("/").split("/")[1]
    if method == "GET":
        return set()
    return {"kv", "catalog"} if area == "txn" else {area} & TABLES.keys()


def is_own(row):
    """Whether the agent has made this row itself."""
    return row.get("Node") == agents.NODE and "Services" in row or row.get("ID", row.get("AccessorID", "")).startswith(BUILT_IN)


def rows_of(agent, path):
    rows = json.loads(agent.ask("GET", f"/v1/{path}")[2] or "null") or []
    if isinstance(rows, dict):
        return rows
    return [row for row in rows if not is_own(row) and row.get("Description") not in agents.MANAGEMENT_TOKENS]


def take(agent, areas):
    """The state of these areas, which are empty afterwards."""
    removers = {path: remove for area in TABLES if area in areas for path, remove in TABLES[area].items()}
    tables = {path: rows_of(agent, path) for path in removers}

    filled = [path for path in tables if tables[path]]
    for path in filled:
        removers[path](agent, tables[path])

    # Consul cannot remove a row whose ID makes it redirect the request.
    if any(rows_of(agent, path) for path in filled):
        agent.start()
    return {path: normalized(rows, agent.ip) for path, rows in tables.items()}


def difference(theirs, ours):
    """The first difference between two results of `take`."""
    return next(filter(None, (first_difference(theirs[path], ours[path], path) for path in theirs)), None)
