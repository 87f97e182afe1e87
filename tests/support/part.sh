# shellcheck shell=bash
# Divides a list of suites among several jobs of .ci/full.

# keep_part K/N ARRAY: keeps each Nth item of the array, from the Kth on. An empty K/N keeps all.
keep_part() {
  [ -n "$1" ] || return 0
  local -n items=$2
  local kept=() at
  if [[ $1 =~ ^([1-9][0-9]*)/([1-9][0-9]*)$ ]] && [ "${BASH_REMATCH[1]}" -le "${BASH_REMATCH[2]}" ]; then
    for ((at = BASH_REMATCH[1] - 1; at < ${#items[@]}; at += BASH_REMATCH[2])); do kept+=("${items[at]}"); done
  fi
  [ ${#kept[@]} -gt 0 ] || { echo "--part $1 selects nothing: write K/N, such as 1/3" >&2; exit 2; }
  items=("${kept[@]}")
}
