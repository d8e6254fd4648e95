#!/usr/bin/env bash
# Runs one fuzzer that `./x fuzz` has built, then minimises its corpus and stores it.
#
# usage: run.sh TARGET_DIRECTORY TARGET SECONDS
set -euo pipefail
cd "$(dirname "$0")/../.."
target=$2 seconds=$3
fuzzer=$1/debug/examples/fuzz-$target work=$1/fuzz/$target stored=tests/fuzz/corpus/$target.tar.gz

# Inputs of an interrupted or failed run stay in $work/corpus, and the next run continues with them.
mkdir -p "$work/corpus" "$work/findings"
[ ! -e "$stored" ] || tar -xzf "$stored" -C "$work/corpus"

# The dictionary holds the string literals of the parser, because the fuzzer cannot see into comparisons of strings.
case $target in
iscsi) sources=(core/iscsi/src/{login,params,text}.rs) ;;
nbd) sources=(core/nbd/src/wire.rs) ;;
frames) sources=(shell/net/src/hello.rs) ;;
http) sources=(docs/openapi.json shell/access/src/session.rs shell/server/src/{login_pages,web,pages}.rs shell/api/src/list.rs) ;;
import) sources=(core/import/src/{description,libvirt,ovf,vmware,vmx}.rs core/import/src/{disk,libvirt,ovf}/*.rs) ;;
esac
{
    grep -ohE '"[A-Za-z/][A-Za-z0-9_:/.=-]{1,40}"' "${sources[@]}" | sort -u
    # The separator of steps, and extreme numbers as text and in postcard's encoding.
    printf '"%s"\n' '\xfe|\xfe' 65535 4294967295 9223372036854775807 18446744073709551615 \
        '\xff\xff\xff\xff\x0f' '\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01'
} >"$work/dictionary"

# A fuzzer that crashes cannot remove the directory of its cluster.
TMPDIR=$(mktemp -d)
export TMPDIR
trap 'rm -rf "$TMPDIR"' EXIT

# A Rust program ignores SIGPIPE, but a fuzzer has libFuzzer's main function, which does not.
trap '' PIPE

# The limit on the address space turns a huge allocation into a finding, even if its pages are never used.
ulimit -v $((4 << 20))
options=(-max_len=4096 -timeout=20 -rss_limit_mb=1024 -artifact_prefix="$work/findings/")
TIMEFORMAT="$target: %0R s, of which %0U s in user mode and %0S s in the kernel"
if ! time HOLDFAST_FUZZ_SEEDS=$work/corpus "$fuzzer" "${options[@]}" -dict="$work/dictionary" \
    -entropic_scale_per_exec_time=1 -max_total_time="$seconds" "$work/corpus" >"$work/log" 2>&1; then
    grep -vE '^#[0-9]|NEW_FUNC' "$work/log" | tail -n 40 | cut -c -300
    echo "To repeat the failure: $fuzzer FILE"
    echo "After the fix, keep FILE as tests/fuzz/corpus/regressions/$target-WHAT-WENT-WRONG."
    exit 1
fi
grep -E '^#[0-9]+\s+DONE' "$work/log"

# Keep only enough inputs for the same coverage. The larger targets ignore how often an edge is taken, which makes
# their corpus several times smaller.
case $target in frames | http | import) options+=(-use_counters=0) ;; esac
rm -rf "$work/minimal"
mkdir "$work/minimal"
"$fuzzer" "${options[@]}" -set_cover_merge=1 "$work/minimal" "$work/corpus" >>"$work/log" 2>&1
# libFuzzer names its files by hash. Numbers compress better.
count=0
for input in "$work"/minimal/*; do mv "$input" "$work/minimal/$((++count))"; done
seq $count | tar -C "$work/minimal" --format=v7 --mtime=@0 --owner=0 --group=0 --mode=644 -cf - -T - | gzip -9n >"$stored"
rm -rf "$work/corpus" "$work/minimal"
echo "$stored: $count inputs, $(wc -c <"$stored") bytes"
