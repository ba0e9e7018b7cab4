# consul-lib holds a lock (`lock`); py-consul follows a key (`watch`).
import sys
import threading

import consul

client = consul.Consul()  # reads CONSUL_HTTP_ADDR


def lock():
    from consul_lib import Lock
    from consul_lib.session import LockMonitor

    lost = threading.Event()
    with Lock(client, "jobs/report", ttl=15) as held:
        print("acquired", flush=True)
        LockMonitor(held, event=lost, is_daemon=True).start()
        lost.wait()
        print("lost", flush=True)
    sys.exit(1)


def watch():
    index = None
    while True:
        index, entry = client.kv.get("config/greeting", index=index)
        print(entry and entry["Value"], flush=True)


{"lock": lock, "watch": watch}[sys.argv[1]]()
