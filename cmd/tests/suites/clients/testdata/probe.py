"""probe.py SETTINGS is the probe of python-etcd3; see runScript in programs_test.go."""
import json
import queue
import sys
import threading
import time

import etcd3

settings = json.loads(sys.argv[1])
host, port = settings["Endpoint"].split(":")
login = {"user": settings["User"], "password": settings["Password"]} if settings["User"] else {}
client = etcd3.client(host, port, timeout=30, **login)
# Debian's gRPC refuses call credentials without TLS. The library also sends the token as metadata.
client.call_credentials = client.watcher._credentials = None
printing = threading.Lock()


def report(kind, subject="", text=""):
    with printing:
        print(json.dumps({"kind": kind, "subject": subject, "text": str(text)}), flush=True)


def watch(key):
    start = settings["Start"]
    while True:
        responses = queue.Queue()
        try:
            # The library shows a refusal only by the id.
            if client.add_watch_callback(key, responses.put, start_revision=start) == -1:
                return report("ended", key, "the watch was refused")
            while True:
                response = responses.get()
                if isinstance(response, Exception):
                    raise response
                for event in response.events:
                    start = event.mod_revision + 1
                    report("delivered", key, event.value.decode())
        except etcd3.exceptions.RevisionCompactedError as error:
            return report("ended", key, repr(error))
        except Exception as error:
            report("retrying", key, describe(error))
        time.sleep(1)


def renew():
    while True:
        try:
            [response] = client.refresh_lease(settings["Lease"])
            if response.TTL == 0:
                return report("ended", "lease", "the TTL is 0")
            report("renewed", "lease")
        except Exception as error:
            report("retrying", "lease", describe(error))
        time.sleep(1)


def describe(error):
    return error.details() if hasattr(error, "details") else repr(error)


for key in settings["Keys"]:
    threading.Thread(target=watch, args=[key], daemon=True).start()
threading.Thread(target=renew, daemon=True).start()
for _ in sys.stdin:
    try:
        client.put(settings["WriteKey"], "")
        report("written")
    except Exception as error:
        report("refused", text=describe(error))
