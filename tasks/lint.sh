# shellcheck shell=bash
# Checks the sources without running them: `./x lint` and `./x deny`. `./x test` runs some of these checks too.

lint() {
    [ $# = 0 ] || bad "lint takes no arguments"
    # shellcheck disable=SC2086 # a list of words
    install_packages $BUILD_PACKAGES libiscsi-dev shellcheck
    install_toolchain

    check_format
    check_scripts
    build_and_lint
    check_habits
    lint_provider
    # Linting skips the advisories, so that it needs no network.
    check_dependencies bans licenses sources
}

# `./x test FILTER` turns the lints off.
lints=yes

# Builds every target. Warnings fail only here, so that they cannot keep `./x up` from starting.
build_and_lint() {
    local warnings
    build "all tests, with clippy" --workspace --all-targets
    [ $lints = yes ] || return 0
    # cargo repeats the warnings of a build that is up to date.
    warnings=$(cargo build --workspace --all-targets --locked -q --color never 2>&1)
    ! grep -q '^warning' <<<"$warnings" || fail "clippy found something; see the output above"
}

check_format() {
    say "rustfmt"
    cargo fmt --all --check || fail "not formatted; run cargo fmt --all"
}

# Prints each file whose first line names a shell, except the evidence and the corpora, which others wrote.
shell_scripts() {
    git grep --no-index --exclude-standard --no-color -nIE '^#(!.*\b(ba|da)?sh\b| shellcheck shell=)' -- \
        ':!examples/incident' ':!tools/diagnose/tests/real' ':!tests/fuzz/corpus' | awk -F : '$2 == 1 { print $1 }'
}

check_scripts() {
    say "shellcheck"
    # The files in tasks/ use each other's variables, so they are checked as parts of x.
    shellcheck --check-sourced x && shell_scripts | grep -vE '^(x$|tasks/)' | xargs -d '\n' shellcheck ||
        fail "shellcheck found something; see the output above"
}

check_habits() {
    say "project conventions"
    cargo test --locked -q --workspace --test repository tidy:: || fail "a project convention is violated; see the output above"
}

deny() {
    [ $# = 0 ] || bad "deny takes no arguments"
    install_toolchain
    check_dependencies advisories bans licenses sources
}

check_dependencies() {
    say "dependencies ($*)"
    install_deny
    cargo deny --log-level error --all-features check --hide-inclusion-graph "$@" || fail "a dependency breaks deny.toml"
    check_provider_dependencies "$@"
}
