# A development log for docker compose: SYNOD_IMAGE=REGISTRY/synod-sidecar:0.6.0 docker compose -f manifests/compose.yaml up
# Other services of the project use it with SYNOD_ENDPOINT=http://synod:7403, and this machine with http://127.0.0.1:7403.
# It has neither TLS nor tokens, and its data ends with the container. It is tested on Podman, not on Docker.
services:
  synod:
    image: ${SYNOD_IMAGE:?set SYNOD_IMAGE to the sidecar's image}
    command: [dev, --replicas=1, --dir=/data/log, --listen=0.0.0.0:7403, --insecure]
    tmpfs: ['/data:mode=1777']
    ports: ['127.0.0.1:7403:7403']
    healthcheck:
      test: [CMD, synod, wait, --timeout=0, --socket=/data/log/dev-0.sock]
      interval: 2s
