"""Runs the requests of balancer_test.go, one for each line of standard input."""

import asyncio
import json
import os
import ssl
import sys

import baton

name, nodes = os.environ["CLIENT"], os.environ["BATON_NODES"]
tls = ssl.create_default_context(cafile=os.environ["CERTIFICATE"])
client = getattr(baton, name)(nodes, os.environ["BATON_TOKEN"] if "BackEnd" in name else "ada", verify=tls)
session = client.session(os.environ["SESSION"])


async def main():
    while line := await asyncio.to_thread(sys.stdin.readline):
        request = json.loads(line)
        try:
            result = getattr(session, request["kind"])(request["method"], request["input"])
            if name.startswith("Async"):
                result = await asyncio.wait_for(result, request["cancelMs"] / 1000 or None)
        except (baton.BatonError, TimeoutError) as error:
            result = {"error": repr(error)}
        print(json.dumps(result), flush=True)


asyncio.run(main())
