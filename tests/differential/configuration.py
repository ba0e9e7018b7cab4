"""Configurations with which Consul starts and Muster does not, generated from the manual's table of keys."""

import concurrent.futures
import itertools
import json
import os
import re

import agents

# Empty, zero, negative and minimal values, and host names.
VALUES = {
    "boolean": [True, False],
    "integer": [0, -1, 1],
    "number": [0, -1, 1],
    "string": ["", "a", "localhost", "localhost:1", "127.0.0.1"],
    "duration": ["", "0s", "-1s", "1ns", "1s"],
    "list of strings": [[], [""], ["localhost"], ["localhost:1"]],
    "map of strings": [{}, {"a": ""}],
    "blocks": [[], {}],
}


def key_table(root):
    """Each key and its type. The manual gives none for keys without an effect."""
    table = (root / "docs/reference/configuration.md").read_text().split("## All keys")[1]
    section = (root / "docs/reference/consul.md").read_text().split("## Keys without effect")[1]
    ignored = section.split("<!--")[1]

    keys = dict(re.findall(r"^\| `([\w.]+)`[^|]*\| ([a-z ]+) \|", table, re.M))
    assert len(keys) > 200, "the table has changed its form"
    return keys, re.findall(r"`([\w.]+)`", ignored)


def nested(settings):
    config = {}
    for key, value in settings:
        *blocks, name = key.split(".")
        place = config
        for block in blocks:
            place = place.setdefault(block, {})
        place[name] = value
    return config


def single_settings(keys, ignored):
    typed = [[(key, value)] for key, kind in keys.items() for value in VALUES[kind]]
    return typed + [[(key, value)] for key in ignored for value in (True, 0, "", [], {})]


def conflicts(keys):
    """Pairs of ports with one number, and of switches and counts that are both on."""
    ports = [(key, 9000) for key in keys if key.startswith("ports.")]
    switches = [(key, True) for key, kind in keys.items() if kind == "boolean" and "." not in key]
    roles = [("server", False), ("bootstrap_expect", 1), ("bootstrap_expect", 3)]

    pairs = itertools.chain(itertools.combinations(ports, 2), itertools.combinations(switches + roles, 2))
    return [[one, other] for one, other in pairs if one[0] != other[0]]


def differences(root, muster, consul):
    keys, ignored = key_table(root)

    def refusal(settings):
        config = nested(settings)
        error = agents.validate(muster, config)
        return error if error and not agents.validate(consul, config) else None

    refused_alone = []
    with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
        for cases in single_settings(keys, ignored), conflicts(keys):
            cases = [case for case in cases if not any(setting in refused_alone for setting in case)]
            print(f"{len(cases)} configurations", flush=True)

            for settings, error in zip(cases, list(pool.map(refusal, cases))):
                # `validate` of either program may judge otherwise than its agent.
                config = nested(settings)
                if error and agents.starts(consul, config) and not agents.starts(muster, config):
                    refused_alone += settings if len(settings) == 1 else []
                    yield "config " + " ".join(f"{key}={json.dumps(value)}" for key, value in settings), error
