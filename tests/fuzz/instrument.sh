#!/usr/bin/env bash
# A wrapper around rustc that adds libFuzzer's coverage counters. `./x fuzz` applies it to the workspace's crates only.
# Generic code of dependencies, such as the JSON and postcard parsers, is compiled into those crates and gets counters too.
shopt -s extglob
case " $* " in
*" --crate-name holdfast_"@(engine|store|data|disk|qemu|recorder|director)" "*)
    # These crates parse nothing that the fuzzers send, so only their build time matters.
    exec "$@" -C opt-level=0 -C debuginfo=0
    ;;
*" --crate-name holdfast_"* | *" --crate-name fuzz_"*)
    exec "$@" -C debuginfo=0 -C debug-assertions=on -C overflow-checks=on -C passes=sancov-module \
        -C llvm-args=-sanitizer-coverage-level=3 -C llvm-args=-sanitizer-coverage-inline-8bit-counters \
        -C llvm-args=-sanitizer-coverage-pc-table -C llvm-args=-sanitizer-coverage-trace-compares
    ;;
esac
exec "$@"
