"""A leader election. Only the leader increments a counter, so it must never go back. That needs --fenced."""
import base64, http.client, json, os, sys, time

def call(method, path, body=None):
    agent = http.client.HTTPConnection(os.environ["CONSUL_HTTP_ADDR"], timeout=10)
    agent.request(method, "/v1/" + path, None if body is None else json.dumps(body))
    return json.load(agent.getresponse())  # Errors are plain text, and raise ValueError.

session, index, highest = None, 0, 0
while True:
    try:
        if not session:
            call("PUT", "kv/counter?cas=0", 0)
            session = call("PUT", "session/create", {"TTL": "10s", "LockDelay": "1ms"})["ID"]
        call("PUT", f"session/renew/{session}")
        is_leader = call("PUT", f"kv/leader?acquire={session}")
        [entry] = call("GET", f"kv/counter?index={index}&wait=1s")
        index, count = entry["ModifyIndex"], int(base64.b64decode(entry["Value"]))
        assert count >= highest, f"the counter went back from {highest} to {count}"
        highest = count
        if is_leader:
            time.sleep(2)  # The work. The lock may be lost meanwhile.
            fence = [{"KV": {"Verb": "check-session", "Key": "leader", "Session": session}}]
            write = [{"KV": {"Verb": "set", "Key": "counter", "Value": base64.b64encode(b"%d" % (count + 1)).decode()}}]
            errors = call("PUT", "txn", fence + write if "--fenced" in sys.argv else write)["Errors"]
            print("fenced off" if errors else f"wrote {count + 1}")
    except (OSError, ValueError, http.client.HTTPException) as error:
        print("starting over:", error)
        session = None
        time.sleep(1)
