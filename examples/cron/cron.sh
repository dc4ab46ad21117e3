#!/bin/sh
# Runs a command once in each period, beside the member that leads: cron.sh SECONDS COMMAND [ARGUMENT...]
# It is started beside every member, whose socket is $SYNOD_SOCKET. It needs sh and curl.
set -eu
period="$1"
shift
me="$(hostname)-$$-$(date +%s)"
trap 'exit 0' TERM

call() {
  curl --silent --unix-socket "$SYNOD_SOCKET" --max-time 10 "$@"
}

# Appends standard input as one entry, and succeeds if it is in the log. The key makes a retry harmless: append KEY [QUERY]
append() {
  call "http://synod/v1/entries${2:-}" -H "Idempotency-Key: $1" --data-binary @- --fail --output /dev/null
}

last=0
while sleep 1; do
  now="$(($(date +%s) / period))"
  [ "$now" != "$last" ] || continue
  status="$(call http://synod/v1/status)" || continue
  case "$status" in
    *'"role":"leader"'*) epoch="$(echo "$status" | sed 's/.*"fencing_epoch":\([0-9]*\).*/\1/')" ;;
    *) continue ;;
  esac
  # The period is run by the process that appends this: the log rejects another text under the same key, and, by the fence, a
  # leader that has been replaced and does not know it yet.
  echo "$now begins at $me" | append "cron-$now" "?fence=$epoch" || continue
  last="$now"
  code=0
  output="$("$@" 2>&1)" || code="$?"
  until printf '%s ended with code %s: %.65536s' "$now" "$code" "$output" | append "cron-$now-end"; do
    sleep 1
  done
done
