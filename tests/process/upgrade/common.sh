# Functions of the scripts `record` and `continue`. They set `program`, `endpoint` and SYNOD_SOCKET.

set -o errtrace
trap 'echo "${BASH_SOURCE[0]##*/}:$LINENO: failed: $BASH_COMMAND" >&2' ERR

synod() { "$program" "$@"; }

# Runs a command as a client of the grant whose credentials are in `access`.
remote() { SYNOD_ENDPOINT="$endpoint" SYNOD_TOKEN_FILE=access/token SYNOD_CA_FILE=access/ca.crt synod "$@"; }

# http METHOD PATH [OPTION...]
http() { curl --silent --show-error --fail-with-body --unix-socket "$SYNOD_SOCKET" --request "$1" "http://synod/v1/$2" "${@:3}"; }

# field NAME: prints the value of each field with this name in the JSON on standard input. A value must have no comma or quote.
field() { grep -oE "\"$1\": ?\"?[^\",}]+" | sed -E 's/^[^:]*: ?"?//'; }

# claim QUEUE: leases a job, and prints its receipt.
claim() { http POST "queues/$1/claim?worker=w&wait_ms=30000" | field receipt; }

# await PATTERN COMMAND...: repeats the command until its output matches.
await() {
  local deadline=$((SECONDS + 120))
  until "${@:2}" | grep -E "$1" > /dev/null; do
    ((SECONDS < deadline)) || { echo "\`${*:2}\` never printed $1" >&2; return 1; }
    sleep 0.1
  done
}

# prints PATTERN COMMAND...
prints() {
  local output
  output="$("${@:2}")"
  grep -qE "$1" <<< "$output" || { echo "\`${*:2}\` printed, instead of $1: $output" >&2; return 1; }
}

# is_rejected PATTERN COMMAND...
is_rejected() {
  local output
  if output="$("${@:2}" 2>&1)"; then echo "\`${*:2}\` was not rejected: $output" >&2; return 1; fi
  prints "$1" echo "$output"
}

# next_job QUEUE TEXT: the queue's next job has this text, and can be acknowledged.
next_job() {
  local job
  job="$(http POST "queues/$1/claim?wait_ms=30000")"
  prints "\"text\":\"$2\"" echo "$job"
  prints '"lost":\[\]' http POST "queues/$1/ack?receipts=$(field receipt <<< "$job")"
}

# replicate PATTERN: runs a replica of the machine `counter` until an instruction matches, and prints its number of commands.
replicate() {
  local replica=$((RANDOM + 1)) count=0 applied=0 instruction id
  local follow="machines/follow?name=counter&release=1&types=count&applied=0&replica=$replica&checkpoint_every=2"
  exec 3< <(exec curl --silent --no-buffer --max-time 120 --unix-socket "$SYNOD_SOCKET" "http://synod/v1/$follow")
  local stream=$!
  while read -r instruction <&3; do
    case "$instruction" in
      *'"restore":'*)
        applied="$(field index <<< "$instruction")"
        count="$(http GET "checkpoints/$applied?name=counter")"
        ;;
      *'"entries":'*)
        count=$((count + $(field index <<< "$instruction" | wc -l)))
        applied="$(field through <<< "$instruction")"
        ;;
      *'"save":'*) http PUT "checkpoints/$applied?name=counter&ticket=$(field ticket <<< "$instruction")" -d "$count" > /dev/null ;;
    esac
    if [[ "$instruction" =~ ^data:.*\"id\":([1-9][0-9]*) ]]; then
      id="${BASH_REMATCH[1]}"
      http POST "machines/report?name=counter&replica=$replica&id=$id" > /dev/null
    fi
    if [[ "$instruction" =~ $1 ]]; then
      kill "$stream"
      echo "$count"
      return
    fi
  done
  echo "no instruction has matched $1" >&2
  return 1
}
