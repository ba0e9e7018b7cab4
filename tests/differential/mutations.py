"""Changes one thing in a valid input. Each function yields (place, kind of change, changed input) for all its changes."""

import ipaddress
import re
import urllib.parse

ABSENT = object()


def other_family(text):
    """`text` with its first IP address in the other family, or None."""
    if found := re.search(r"\d+\.\d+\.\d+\.(\d+)", text):
        address = f"2001:db8::{found[1]}"
        is_whole = found[0] == text
        return text.replace(found[0], address if is_whole else f"[{address}]", 1)
    try:
        return "192.0.2.6" if ipaddress.ip_address(text) else None
    except ValueError:
        return None


def of_text(text):
    changes = {
        "empty": "", "zero": "0", "negative": "-1", "left-padded": f" {text}", "right-padded": f"{text} ",
        "upper": text.upper(), "lower": text.lower(), "leading-slash": f"/{text}", "trailing-slash": f"{text}/",
        "doubled-slash": text.replace("/", "//", 1), "unescaped": f'{text}"<>', "non-ascii": f"{text}ü",
        "family": other_family(text),
    }
    if re.fullmatch(r"[\d.]+(ms|s|m|h)", text):
        changes |= {"zero": "0s", "negative": f"-{text}", "no-unit": "0"}
    if text.isdigit():
        changes |= {"zero-padded": f"0{text}", "signed": f"+{text}"}
    return {kind: changed for kind, changed in changes.items() if changed not in (None, text)}


def of_value(value):
    changes = {"absent": ABSENT, "null": None}
    if isinstance(value, bool):
        changes |= {"zero": False, "as-text": str(value).lower(), "as-number": int(value)}
    elif isinstance(value, (int, float)):
        changes |= {"zero": 0, "negative": -1, "as-text": str(value), "as-float": float(value), "empty": ""}
    elif isinstance(value, str):
        changes |= of_text(value) | {"as-number": 70_000_000_000, "as-list": [value]}
    elif isinstance(value, list):
        changes |= {"empty": [], "as-item": value[0] if value else {}, "null-item": [*value, None]}
    elif isinstance(value, dict):
        changes |= {"empty": {}, "as-list": [value]}
    return {kind: it for kind, it in changes.items() if it != value or type(it) is not type(value)}


# Their keys are data, so a place does not name them.
MAPS = {"meta", "nodemeta", "node_meta", "servicemeta", "taggedaddresses", "tagged_addresses", "header"}


def of_document(document, place=""):
    """Changes one field or item of a JSON document, at any depth."""
    if isinstance(document, list):
        members = [(at, place) for at in range(min(len(document), 3))]
    elif isinstance(document, dict):
        is_map = place.rpartition(".")[2].lower() in MAPS
        members = [(key, f"{place}.{'KEY' if is_map else key}") for key in document]
    else:
        return

    for key, inner_place in members:
        inner = [(inner_place, kind, it) for kind, it in of_value(document[key]).items()]
        for found_place, kind, changed in [*inner, *of_document(document[key], inner_place)]:
            copy = document.copy()
            if changed is ABSENT:
                del copy[key]
            else:
                copy[key] = changed
            yield found_place, kind, copy

        if isinstance(key, str):
            for kind, name in {"upper-name": key.upper(), "lower-name": key.lower()}.items():
                if name not in document:
                    yield inner_place, kind, {name if it == key else it: value for it, value in document.items()}


def escaped(text):
    """Only spaces are escaped, as curl's users do."""
    return text.replace(" ", "%20")


def of_target(route, name, query, optional):
    """Changes the name after a route, or one parameter. `optional` are the parameters that the route may have."""
    pairs = [pair.partition("=") for pair in query.split("&") if pair]

    def target(name, pairs):
        return route + name + ("?" + "&".join("".join(pair) for pair in pairs) if pairs else "")

    yield "route", "leading-slash", "/" + target(name, pairs)
    for kind, changed in of_text(name).items() if name else [("trailing-slash", "/")]:
        yield "name", kind, target(escaped(changed), pairs)

    for at, (key, _, value) in enumerate(pairs):
        changes = {kind: [(key, "=", escaped(it))] for kind, it in of_text(value).items()}
        changes |= {"absent": [], "upper-name": [(key.upper(), "=", value)], "false": [(key, "=", "false")]}
        changes["as-typed"] = [(key, "=", escaped(urllib.parse.unquote_plus(value)))]
        for kind, changed in changes.items():
            if changed != [pairs[at]]:
                yield f"?{key}", kind, target(name, pairs[:at] + changed + pairs[at + 1:])

    for key in sorted(set(optional) - {key for key, _, _ in pairs}):
        for kind, value in {"added-empty": "", "added-zero": "0"}.items():
            yield f"?{key}", kind, target(name, [*pairs, (key, "=", value)])


def of_arguments(arguments, optional):
    """Changes one flag or argument of a command. `optional` maps the command's flags to their zero value."""
    for at, argument in enumerate(arguments):
        flag, has_value, value = argument.partition("=") if argument.startswith("-") else ("", "", argument)
        prefix = flag + "=" if flag else ""

        changes = {kind: [prefix + it] for kind, it in of_text(value).items()} if has_value or not flag else {}
        changes["absent"] = []
        if flag:
            changes |= {"two-dashes": ["-" + argument], "apart": [flag, value] if has_value else [flag + "=false"]}
        for kind, changed in changes.items():
            yield flag or "argument", kind, arguments[:at] + changed + arguments[at + 1:]

    for flag, zero in optional.items():
        if not any(argument.partition("=")[0] == flag for argument in arguments):
            yield flag, "added-zero", [f"{flag}={zero}", *arguments]
