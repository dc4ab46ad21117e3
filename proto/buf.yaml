# `make verify` runs `buf lint`, and `buf breaking` against baseline.binpb, the schema of the last release.
version: v2
modules:
  - path: proto
lint:
  use: [STANDARD, COMMENTS]
  except:
    # The services are `Log` and `Queues`, as etcd's are `KV` and `Lease`.
    - SERVICE_SUFFIX
  # Only members speak it, and docs/design/protocol.md describes it.
  ignore: [proto/synod/peer]
  # Several of the administrator's RPCs return the same status, or share their messages with `Cluster` or `Machines`.
  ignore_only:
    RPC_REQUEST_RESPONSE_UNIQUE: [proto/synod/admin, proto/synod/v1/cluster.proto, proto/synod/v1/machines.proto]
    RPC_REQUEST_STANDARD_NAME: [proto/synod/admin]
    RPC_RESPONSE_STANDARD_NAME: [proto/synod/admin]
# Also for the internal packages: during an upgrade, members and the operator of two versions speak them.
breaking:
  use: [FILE]
