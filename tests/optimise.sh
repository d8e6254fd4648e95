#!/usr/bin/env bash
# Chooses LLVM's passes for one crate of the profile `dev`, also for a dependency. cargo passes the compiler and its
# arguments (.cargo/config.toml). LLVM's own pipelines take twice as long, and make the tests little faster
# (docs/design/build.md#builds). Without this script, the build is only slower.
#
# Cargo.toml gives each crate a level:
#   0  Drops unused functions, which are two thirds of a large crate's unit tests, and keeps variables in registers.
#   1  Also inlines tiny functions. The code is generated with the fast algorithms of level 0.
#   2  Inlines as usual, and runs each of the most useful passes once.
#   3  Runs LLVM's own pipeline, which also vectorises loops.

# Refuse before the first crate is built. cargo's questions to the compiler must pass, because it stores the answers.
[[ " $* " != *" --out-dir "* ]] || source "${0%/*}/refuse-cargo-test.sh"
[[ " $* " =~ \ --out-dir\ .*/debug/build/ ]] || exec "$@"

level=0
[[ ! " $* " =~ \ -C\ opt-level=(.)\  ]] || level=${BASH_REMATCH[1]}
# Assertions are on by default only at level 0. The lines below must not change that when they lower the level.
[[ $level = 0 || " $* " = *" -C debug-assertions="* ]] || set -- "$@" -C debug-assertions=off
# A crate's unit tests compile it again, and end within a second. Those of the store and the model search many histories.
[[ " $* " != *" --test "* || $CARGO_PKG_NAME = holdfast-@(model|store) ]] || level=0
# A debugger needs every variable and every call.
[[ " $* " != *" -C debuginfo=2 "* || $level != [01] ]] || exec "$@" -C opt-level=0

case $level in
0) exec "$@" -C opt-level=0 -C passes='globaldce,function(sroa,simplifycfg)' ;;
1)
    exec "$@" -C opt-level=0 -C passes='globaldce,cgscc(inline,function(sroa,simplifycfg))' \
        -C llvm-args='-inline-threshold=30 -inlinehint-threshold=60'
    ;;
2)
    combine='instcombine<no-verify-fixpoint>'
    inlining="cgscc(inline,function-attrs,function(sroa,early-cse,simplifycfg,$combine,simplifycfg))"
    # These passes turn the loop of Vec::resize into memset, without which the simulator is a third slower.
    loops="loop-mssa(loop-rotate,licm),simplifycfg,$combine,loop(loop-idiom,indvars,loop-deletion)"
    cleanup='early-cse<memssa>,memcpyopt,dse,adce,loop(loop-deletion),simplifycfg'
    exec "$@" -C lto=off -C no-prepopulate-passes \
        -C passes="function(lower-expect),$inlining,globaldce,function($loops,$cleanup)"
    ;;
*) exec "$@" ;;
esac
