# Sourced by the scripts that build a braid with a changed runtime, for measurements only. The changes exist only in
# the build's overlay, so the binary that ships has none of them.
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
cd "$root"
go=${GO:-go}
goroot=$("$go" env GOROOT)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
entries=()

# replace FILE SOURCE gives a file in the build the contents of another. An empty SOURCE removes it.
replace() {
  entries+=("\"$1\": \"$2\"")
}

# patch FILE EXPRESSION... replaces a file in the build by an edited copy. An expression that no longer matches must stop
# the build, because a runtime that is changed in part gives wrong figures and no error.
patch() {
  local file=$1 copy expression
  copy=$work/${#entries[@]}-$(basename "$1")
  shift
  cp "$file" "$copy"
  for expression; do
    sed -E "$expression" "$copy" >"$copy.next"
    if cmp -s "$copy" "$copy.next"; then
      echo "failed to patch $file: it has changed, and no longer matches $expression" >&2
      exit 1
    fi
    mv -f "$copy.next" "$copy"
  done
  replace "$file" "$copy"
}

# build SUFFIX OUTPUT [BUILD FLAGS...] builds the binary. Reports record the version, which gets the suffix, and so
# never mix figures of two kinds of build.
build() {
  local suffix=$1 output=$2
  shift 2
  patch "$root/cmd/internal/base/version/version.go" "s|^\tversion = Release|& + \"+$suffix\"|"
  (IFS=, && echo "{\"Replace\": {${entries[*]}}}") >"$work/overlay.json"
  cmd/dist/go build -overlay "$work/overlay.json" "$@" -o "$output" ./cmd/braid
}
