# shellcheck shell=bash
# Reports the processor time of a run of the tests.

# Prints the seconds for which this machine's processors have worked, and those for which they have been idle.
machine_seconds() { awk '/^cpu / { printf "%d %d\n", ($2 + $3 + $4 + $7 + $8) / 100, ($5 + $6) / 100 }' /proc/stat; }

# Prints the dearest tests. $1 is the result of machine_seconds before the first test.
show_costs() {
    local costs=$HOLDFAST_RECORD/costs
    [ -s "$costs" ] || return 0
    say "" "The dearest tests, with their daemons and guests ($costs has all):" "   CPU s   wall s"
    LC_ALL=C sort -rn "$costs" | sed -n 1,20p
    LC_ALL=C awk -v machine="$1 $(machine_seconds)" '{ total += $1 } END { split(machine, m)
        printf "All tests took %d processor seconds. The machine worked for %d, and was idle for %d.\n", total, m[3] - m[1], m[4] - m[2] }' "$costs"
}

# Prints the processor seconds of each part of a whole run beside its budget. No time fails a run, because machines differ.
show_budgets() {
    say "" "Processor seconds of each test program, and its budget in tests/budgets.txt:" "   CPU s   budget"
    LC_ALL=C awk 'FILENAME == ARGV[1] { if (/^[^#]/) budget[$2] = $1; next }
        { used[$3 in budget ? $3 : "others"] += $1 }
        END { for (part in used) printf "%8d %8d  %s%s\n", used[part], budget[part], part, (used[part] > budget[part] ? "  OVER" : "") }' \
        tests/budgets.txt "$HOLDFAST_RECORD/costs" | sort -rn
}
