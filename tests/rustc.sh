#!/usr/bin/env bash
# Compiles one of the workspace's crates. cargo passes the compiler and its arguments (.cargo/config.toml). This script
# needs bash, because dash drops the variables that have a hyphen in their names.
#
# Only the profile `dev` is changed. Above all, the package's programs must keep their random addresses.
[[ " $* " =~ \ --out-dir\ .*/debug/build/ ]] || exec "$@"

# The scenarios start the command line thousands of times. Without relocations, it starts in 17 ms instead of 27.
set -- "$@" -C relocation-model=static

# An incremental build reuses whole codegen units, so they must be small.
[[ " $* " != *" -C incremental="* ]] || set -- "$@" -C codegen-units=256

# A library or a program is linted in its unit tests, which contain all of its code (tests/tests/repository/tidy.rs).
# Build scripts and examples have none.
[[ " $* " = *" --test "* || " $* " =~ /(build|examples/[^/\ ]*)\.rs\  ]] || exec "$@"
exec clippy-driver "$@"
