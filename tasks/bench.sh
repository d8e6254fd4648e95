# shellcheck shell=bash
# Measures performance with the release build: `./x bench` and `./x scale`.

scale() {
    # shellcheck disable=SC2086 # a list of words
    install_packages $BUILD_PACKAGES >&2
    install_toolchain
    also=holdfast-scale build_release holdfast-scale >&2
    exec "$(target_dir)/release/holdfast-scale" "$@"
}

bench() {
    if [ "${1:-}" = diagnose ]; then shift; bench_diagnose "$@"; fi

    if [ "$*" = guard ]; then
        # shellcheck disable=SC2086 # lists of words
        install_packages $BUILD_PACKAGES $CLIENT_PACKAGES libiscsi-dev python3
        install_toolchain
        use_release_build holdfast-guard
        build "holdfast-bench (release)" --release -p holdfast-bench
        exec bench/guard.sh "$(target_dir)/release"
    fi

    if [ "${1:-}" = migration ]; then install_packages qemu-system-x86 openssl iproute2 >&2; fi
    if [ "${1:-}" = size ]; then install_packages qemu-system-x86 >&2; fi
    if [ "${1:-}" = size ] || [ "${1:-}" = sharing ]; then
        # shellcheck disable=SC2086 # a list of words
        [ -n "${HOLDFAST_BIN:-}" ] || { install_packages $BUILD_PACKAGES; install_toolchain; use_release_build $BACKUP_WORKER; } >&2
    fi

    if [ "${1:-}" = backup ]; then
        # shellcheck disable=SC2086 # a list of words
        install_packages $BUILD_PACKAGES restic qemu-utils python3 >&2
        [ -n "${HOLDFAST_BIN:-}" ] || { install_toolchain; use_release_build $BACKUP_WORKER; }
        exec bench/backup.py "${@:2}"
    fi

    if [ "${1:-}" = import ]; then
        install_packages openssh-server qemu-system-x86 qemu-utils python3 >&2
        # shellcheck disable=SC2086 # a list of words
        [ -n "${HOLDFAST_BIN:-}" ] || { install_packages $BUILD_PACKAGES; install_toolchain; use_release_build; } >&2
        exec bench/import.py "${@:2}"
    fi

    # shellcheck disable=SC2086 # lists of words
    install_packages $BUILD_PACKAGES $CLIENT_PACKAGES libiscsi-dev iproute2 >&2
    install_toolchain
    [ -n "${HOLDFAST_BIN:-}" ] || use_release_build >&2
    exec cargo run --release --locked -q -p holdfast-bench -- "$@"
}

bench_diagnose() {
    # shellcheck disable=SC2086 # a list of words
    install_packages $BUILD_PACKAGES gzip lnav >&2
    install_toolchain
    build_release holdfast-diagnose >&2
    exec tools/diagnose/bench.sh "$(target_dir)" "$@"
}
