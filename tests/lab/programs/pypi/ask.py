"""Call a Proxmox VE API with the third-party client proxmoxer and print the results for the calling test to check.

Stdin is a JSON object with these keys:
    ca: The path of the CA certificate.
    tokens: API token secrets, by token ID.
    calls: A list of objects with `address`, `token`, `method`, `path`, and optionally `parameters` and `wait`.
        Set `wait` on a call that starts a task to wait until the task finishes.

Stdout is a JSON array with one result per call.
"""

import json
import sys
import time

from proxmoxer import ProxmoxAPI, ResourceException
from proxmoxer.tools import Tasks

request = json.load(sys.stdin)
clients = {}


def get_client(address, token):
    """Return the cached client for an address and token, so that their calls share one connection."""
    if (address, token) not in clients:
        user, name = token.split("!")
        secret = request["tokens"].get(token, "none")
        clients[address, token] = ProxmoxAPI(
            address, user=user, token_name=name, token_value=secret, verify_ssl=request["ca"], timeout=60
        )
    return clients[address, token]


def run_call(call):
    """Send a call and return its result, with the duration in `took_ms`.

    On success the result has `data`, plus the final `task` status if `wait` is set. On an API error it has `status`,
    `reason` and `errors`.
    """
    proxmox = get_client(call["address"], call["token"])
    start = time.monotonic()
    try:
        data = getattr(proxmox(call["path"]), call["method"])(**call.get("parameters", {}))
        result = {"data": data}
        if call.get("wait"):
            result["task"] = Tasks.blocking_status(proxmox, data, polling_interval=0.1)
    except ResourceException as error:
        result = {"status": error.status_code, "reason": error.content, "errors": error.errors}
    return result | {"took_ms": round((time.monotonic() - start) * 1000)}


# proxmoxer returns an empty response body as bytes, which JSON cannot encode without `default=str`.
json.dump([run_call(call) for call in request["calls"]], sys.stdout, default=str)
