# shellcheck shell=bash
# Ends the calling script if its parent is a plain `cargo test`. That would run many tests in one process, but each test
# cluster takes its addresses from the ID of its process. nextest, `./x` and an editor's single test may pass.
mapfile -d '' parent 2>/dev/null <"/proc/$PPID/cmdline"
cargo_test='^([^ ]*/)?cargo( (--color|--config) [^ ]*| [-+][^ ]*)* (test|t) '
harmless=' --(no-run|exact|list|doc) '
if [[ -z ${HOLDFAST_CARGO_TEST:-} && "${parent[*]} " =~ $cargo_test && ! "${parent[*]} " =~ $harmless ]]; then
    advice="error: cargo test cannot run these tests, because each needs its own process. Run ./x test, or ./x test FILTER."
    # Unless a compiler reports its error in this form, cargo prints the compiler's long command line too.
    # shellcheck disable=SC2016 # the dollar sign is part of the JSON key
    [[ " $* " != *" --error-format=json "* ]] ||
        advice='{"$message_type":"diagnostic","level":"error","message":"refused","children":[],"rendered":"'$advice'\n"}'
    echo "$advice" >&2
    exit 2
fi
