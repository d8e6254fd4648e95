# shellcheck shell=bash
# Builds the programs and the guests' images.
# The demo and the tests share one build. Benchmarks, the package and most suites use the release build.

# Interval between two lines of a build's progress, when the output is not a terminal.
readonly PROGRESS_SECONDS=15
readonly IMAGE=tiny
readonly BACKUP_WORKER=holdfast-backup-worker

target_dir() { local t=${CARGO_TARGET_DIR:-$root/target}; case $t in /*) echo "$t" ;; *) echo "$root/$t" ;; esac; }
# Prints the path of the demo's program: HOLDFAST_BIN if it is set, otherwise the build that the tests use too.
binary() { echo "${HOLDFAST_BIN:-$(target_dir)/debug/holdfast}"; }
build_failed() { fail "the build failed; see the output above"; }

# Runs `cargo build` with the arguments after $1, which names the work. Shows the progress on standard output.
build() {
    local what=$1
    shift
    CARGO_TERM_PROGRESS_WHEN=always CARGO_TERM_PROGRESS_WIDTH=200 cargo build --locked --color never "$@" 2>&1 |
        stdbuf -oL tr '\r' '\n' | show_progress "$what" || build_failed
}

# Reads cargo's output. Passes its warnings and errors on, and turns the rest into one line that a terminal shows in
# place, and a log every PROGRESS_SECONDS.
show_progress() {
    local began=$SECONDS shown=$SECONDS state=starting line part= status erase=
    local steps='^ *Building \[.*\] ([0-9]+)/([0-9]+):? ?([^ ,]*)' fetching='^ *(Download|Updating|Fetch)'
    local routine='^ *(Compiling |Finished |$)'
    [ ! -t 1 ] || erase=$'\r\033[K'
    elapsed() { printf '%d:%02d' $(((SECONDS - began) / 60)) $(((SECONDS - began) % 60)); }

    say "Building $1"
    while true; do
        status=0
        IFS= read -r -t 1 line || status=$?
        [ $status != 1 ] || break
        # After a timeout, the line may be incomplete.
        if [ $status != 0 ]; then part+=$line line=; else line=$part$line part=; fi

        line=${line//$'\033[K'/}
        if [[ $line =~ $steps ]]; then
            state="${BASH_REMATCH[1]} of ${BASH_REMATCH[2]} steps done, compiling ${BASH_REMATCH[3]}"
        elif [[ $line =~ $fetching ]]; then
            state="downloading libraries"
        elif [[ $line == *"Blocking waiting for file lock"* ]]; then
            state="waiting for another build"
        elif [[ ! $line =~ $routine ]]; then
            printf '%s' "$erase"
            say "$line" >&2
        fi

        if [ -n "$erase" ]; then
            printf '%s  %s  %.60s' "$erase" "$(elapsed)" "$state"
        elif [ $((SECONDS - shown)) -ge $PROGRESS_SECONDS ]; then
            shown=$SECONDS
            say "  $(elapsed)  $state"
        fi
    done

    printf '%s' "$erase"
    [ $((SECONDS - began)) -lt $PROGRESS_SECONDS ] || say "  $(elapsed)  ended"
}

# Builds these programs for the demo. Selecting the whole workspace gives each library the features that it has in the
# tests, so `./x test` reuses all of this work.
build_programs() { [ -n "${HOLDFAST_BIN:-}" ] || build "$*" --workspace "${@/#/--bin=}"; }

# Builds these of the package's programs, fully optimised. Selecting all of them gives each library the same features in
# every command, so none is built twice. The whole workspace would add the features that only tests need.
# The variable `also` names a further package.
build_release() {
    local programs; mapfile -t programs <"$root/packaging/programs"
    build "$* (release)" --release "${programs[@]/#/--package=}" ${also:+"--package=$also"} "${@/#/--bin=}"
}

# Builds the fully optimised daemon and these other programs, and makes them the ones that tests and benchmarks run.
use_release_build() {
    build_release holdfast "$@"
    export HOLDFAST_BIN
    HOLDFAST_BIN=$(target_dir)/release/holdfast
}

# Prints the path of one of the demo's other programs.
program_path() { echo "$(dirname "$(binary)")/$1"; }

# Builds one of the demo's programs, unless it exists.
build_if_missing() {
    [ ! -x "$(program_path "$1")" ] || return 0
    # shellcheck disable=SC2086 # a list of words
    install_packages $BUILD_PACKAGES
    install_toolchain
    build_programs "$1"
}

image_file() { echo "$(target_dir)/images/$IMAGE.img"; }
make_image() {
    [ -e "$(image_file)" ] || say "Building the guest image $IMAGE"
    images/$IMAGE/make.sh "$(target_dir)/images" || fail "the image $IMAGE could not be built; see the output above"
}

make_signed_images() {
    tests/fixtures/signed/make.sh "$(target_dir)/images" || fail "the signed guest could not be built; see the output above"
}
