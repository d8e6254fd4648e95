#!/usr/bin/env bash
# Compiles one of the workspace's crates. cargo passes the compiler and its arguments (.cargo/config.toml). This script
# needs bash, because dash drops the variables that have a hyphen in their names.
#
# Only the profile `dev` is changed. Above all, the package's programs must keep their random addresses.
[[ " $* " =~ \ --out-dir\ .*/debug/(deps|examples|build/[^/]*)\ - ]] || exec "$@"

# The scenarios start the command line thousands of times. Without relocations, it starts in 17 ms instead of 27.
set -- "$@" -C relocation-model=static

# An incremental build reuses whole codegen units, so they must be small.
[[ " $* " != *" -C incremental="* ]] || set -- "$@" -C codegen-units=256

if [[ " $* " = *" --test "* ]]; then
    # A test program is not optimised, whatever the profile says of its package (docs/decisions/0093). That would compile
    # the hot crates twice at full cost. The tests of the store and the model are exceptions: they search many histories.
    [[ $CARGO_PKG_NAME = holdfast-@(model|store) ]] || set -- "$@" -C opt-level=0
elif [[ " $* " =~ \ --out-dir\ .*/debug/deps\ - ]]; then
    # clippy sees this code in the crate's unit tests. Here it would only turn off the compiler's first optimisations.
    exec "$@"
fi
exec clippy-driver "$@"
