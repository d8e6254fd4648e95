#!/usr/bin/env bash
# Runs a program for cargo (.cargo/config.toml).
source "${0%/*}/refuse-cargo-test.sh"

# An editor runs a scenario without nextest, whose setup script would bring the programs up to date (.config/nextest.toml).
if [[ ${CARGO_PKG_NAME:-} = holdfast-tests && -z ${NEXTEST:-}${HOLDFAST_BIN:-} ]]; then
    # Some build scripts would run again if they saw this package's variables.
    (unset "${!CARGO_PKG_@}" "${!CARGO_MANIFEST_@}" && cargo build --workspace --locked --quiet) || exit
fi
exec "$@"
