"""Appends with urllib3, whose retries are turned on for POST and for the usual statuses. See ../http_retries.rs."""

import sys

import urllib3

url, token = sys.argv[1:3]
retries = urllib3.Retry(total=30, allowed_methods=None, status_forcelist=[408, 429, 500, 502, 503, 504])
pool = urllib3.PoolManager(retries=retries)
for line in sys.stdin:
    entry, _, key = line.strip().partition(" ")
    headers = {"Authorization": f"Bearer {token}"} | ({"Idempotency-Key": key} if key else {})
    print(pool.request("POST", url, body=entry, headers=headers).status, flush=True)
