# shellcheck shell=bash
# Runs the README with an installed program and SDK, for release/test-sdks and release/test-install.

readme="$(realpath "$(dirname "${BASH_SOURCE[0]}")/../README.md")"

# check_readme PATH PYTHON: the README's commands for this machine print what it shows, with the `synod` on that PATH and the SDK
# of that interpreter. It works in the folder `readme`, below the current one.
check_readme() {
  mkdir -p readme/{target,sdk/python}
  printf '#!/bin/sh\nexec "%s" "$@"\n' "$2" > readme/sdk/python/python
  chmod +x readme/sdk/python/python
  # The packages replace `make try`.
  awk '
    /^```/ && inside { inside = 0; next }
    /^```/ {
      inside = 1
      file = $1 == "```python" ? $2 : $0 == "```sh" ? "commands" : $0 == "```text" && file == "commands" ? "expected" : ""
      next
    }
    inside && $0 == "make try" { file = "" }
    inside && file != "" && $0 != "..." { print > ("readme/" file) }
  ' "$readme"
  # shellcheck disable=SC2016 # the inner shell expands it
  (cd readme && env -i PATH="$1" "$BASH" -ec 'trap "kill \$(jobs -p); wait" EXIT; . ./commands' > output)
  diff readme/expected readme/output
  rm -r readme
}
