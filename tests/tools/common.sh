# Functions for the scripts behind `make suite` and `make bench`, which run at the top of the repository.

target="${CARGO_TARGET_DIR:-target}"
bin="$target/debug"
kubernetes_version=(${KUBERNETES:+--kubernetes "$KUBERNETES"})

# Builds a program and runs it. The whole workspace chooses the features of libraries, so that each is built once.
run() {
  cargo build --locked --workspace --bin "$1"
  "$bin/$1" "${@:2}"
}

# Runs scripts that each install a tool, and print its path.
prepare() {
  local script
  for script; do "$script" > /dev/null; done
}

# Starts the cluster `test` with Synod's images, built with these flags. It is removed when the script ends.
start_test_cluster() {
  unset SYNOD_TEST_KUBECONFIG
  trap '"$bin/synod-cluster" down --quiet --name test; for name in ipv6 west; do "$bin/synod-cluster" down --quiet --name "$name"; done' EXIT
  run synod-cluster up "${kubernetes_version[@]}" --name test
  "$bin/synod-cluster" images "$@" --load test
}

# Prints the script's `##@` headings, and its functions KIND_NAME with their `##` comments.
list_names() {
  awk -v prefix="^$1_" '/^##@ / { printf "\n%s\n", substr($0, 5) }
    $0 ~ prefix { name = $1; sub(prefix, "", name); sub(/\(\)/, "", name); printf "  %-13s %s\n", name, substr($0, index($0, " ## ") + 4) }' "$0"
}

# dispatch KIND [NAME [ARGUMENT...]] calls the function KIND_NAME. Without a name, it lists the names.
dispatch() {
  local kind="$1" name="${2:-}"
  if [ -z "$name" ]; then
    echo "Usage: make $kind NAME=NAME"
    list_names "$kind"
  elif declare -F "${kind}_$name" > /dev/null; then
    "${kind}_$name" "${@:3}"
  else
    { echo "error: \`make $kind\` has no NAME=$name. Choose one of these:"; list_names "$kind"; } >&2
    exit 2
  fi
}
