# shellcheck shell=bash
# Checks the sources without running them: `./x lint` and `./x deny`. `./x test` runs some of these checks too.

lint() {
    [ $# = 0 ] || bad "lint takes no arguments"
    # shellcheck disable=SC2086 # a list of words
    install_packages $BUILD_PACKAGES libiscsi-dev
    install_toolchain

    check_format
    check_other_languages
    build_and_lint
    check_habits
}

# Runs the checks that need no build.
check_other_languages() {
    check_scripts
    check_disk_checker
    check_console
    check_python
    # Linting skips the advisories, so that it needs no network.
    check_dependencies bans licenses sources
}

# `./x test FILTER` turns the lints off.
lints=yes

# Builds every target. Warnings fail only here, so that they cannot keep `./x up` from starting.
build_and_lint() {
    local warnings=warn
    [ $lints = no ] || warnings=deny
    CARGO_BUILD_WARNINGS=$warnings build "all tests, with clippy" --workspace --all-targets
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
    install_packages shellcheck
    say "shellcheck"
    # The files in tasks/ use each other's variables, so they are checked as parts of x.
    shellcheck --check-sourced x && shell_scripts | grep -vE '^(x$|tasks/)' | xargs -d '\n' shellcheck ||
        fail "shellcheck found something; see the output above"
}

# Lints and tests the guests' data checker, which is no package of the workspace.
check_disk_checker() {
    local program; program=$(target_dir)/disk-checker-tests
    say "the guests' data checker"
    mkdir -p "$(target_dir)"
    rustfmt --edition 2024 --check images/tiny/disk.rs && clippy-driver --edition 2024 --test -D warnings images/tiny/disk.rs -o "$program" &&
        "$program" -q >&2 || fail "images/tiny/disk.rs has a fault; see the output above"
}

# Prints the files that match these patterns, except built ones and those that are older than their linter.
linted_files() {
    git grep --no-index --exclude-standard -l '' -- "$@" ':!console/dist' ':!console/vendor' | grep -vxFf tests/unlinted.txt || true
}

# Builds a copy of the console, which checks its types, and compares the result with the committed one.
check_console() {
    local copy files; copy=$(target_dir)/console
    require_node
    say "tsc, the built console, and oxlint"
    rm -rf "$copy" && mkdir -p "$copy/docs"
    cp docs/openapi.json "$copy/docs/"
    tar --exclude=node_modules -cf - console | tar -C "$copy" -xf -

    "$copy/console/build.sh" >&2 || fail "the console does not compile; see the output above"
    diff -rq -x node_modules console "$copy/console" >&2 || fail "the built console is outdated; run console/build.sh, and commit what it makes"

    mapfile -t files < <(linted_files '*.ts' '*.tsx' '*.js' '*.mjs')
    [ ${#files[@]} = 0 ] || "$copy/console/node_modules/.bin/oxlint" --deny-warnings "${files[@]}" >&2 ||
        fail "oxlint found something; see the output above"
}

# Tests need no annotations, so mypy reads only the other files.
check_python() {
    local at files sources; at=$(target_dir)/python-linters
    install_python_programs "ruff and mypy" tests/fixtures/linters/requirements.txt "$at" mypy
    say "ruff and mypy"
    mapfile -t files < <(linted_files '*.py')
    mapfile -t sources < <(linted_files '*.py' ':!*tests/*')

    [ ${#files[@]} = 0 ] || "$at/bin/ruff" check --quiet --no-cache "${files[@]}" >&2 || fail "ruff found something; see the output above"
    [ ${#sources[@]} = 0 ] || "$at/bin/mypy" --strict --follow-imports=silent --cache-dir="$at/cache" "${sources[@]}" >&2 ||
        fail "mypy found something; see the output above"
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
}
