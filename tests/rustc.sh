#!/usr/bin/env bash
# Compiles one of the workspace's crates for `./x`, with clippy, so that one pass lints and builds. cargo passes the
# compiler and its arguments. This script needs bash, because dash drops the variables that have a hyphen in their names.
#
# A test program is not optimised, whatever the profile says of its package (docs/decisions/0093). That would compile the
# hot crates twice at full cost, for unit tests that end within a second.
case ${CARGO_PKG_NAME:-} in
holdfast-model | holdfast-store) ;; # Their tests search many histories.
*) [[ " $* " != *" --test "* ]] || set -- "$@" -C opt-level=0 ;;
esac
# The scenarios start the command line thousands of times. Without relocations, it starts in 17 ms instead of 27.
exec clippy-driver "$@" -C relocation-model=static
