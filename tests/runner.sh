#!/bin/sh
# Runs a program for cargo, and refuses a plain `cargo test`. That would run many tests in one process, but each test
# cluster takes its addresses from the ID of its process. nextest, `./x` and an editor's single test may pass.
if [ -z "${NEXTEST:-}${HOLDFAST_CARGO_TEST:-}" ]; then
    case "${1%/*} $* " in
    *" --exact "* | *" --list "*) ;;
    */deps\ *)
        echo "cargo test cannot run these tests, because each needs its own process. Run ./x test, or ./x test FILTER." >&2
        exit 2
        ;;
    esac
fi
exec "$@"
