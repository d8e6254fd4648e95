#!/usr/bin/env bash
# shellcheck disable=SC2046,SC2086 # `measure` prints a list of words
# Compares holdfast-diagnose with grep, zgrep and lnav on the same files. `./x bench diagnose` calls this script.
#
# usage: bench.sh TARGET_DIR [MIB]
# Creates MIB mebibytes of logs (default 1024) under TARGET_DIR, and removes them afterwards.
#
# Up to 2048 MiB, the input is one log, both plain and gzipped. Larger input is a bundle of five hosts with four
# rotated gz files each. It is never unpacked on disk: 10240 MiB take about 1 GiB.
#
# Figures are printed with their goals, and the script exits with 1 if a goal is missed. Other load can only worsen a
# figure, so a miss is measured twice more and the best result counts. Line rates use CPU time, which other load
# affects least. The analysis of a week of logs uses wall-clock time.
set -euo pipefail
target=$1 mib=${2:-1024}
readonly LARGEST_PLAIN=2048 LARGEST=20480 HOSTS=5 ROTATED=4
readonly GOAL_PLAIN=1000000 GOAL_GZ=600000 GOAL_ZGREP=2 GOAL_WEEK_S=10 GOAL_MIB=200
missed=0
[[ $mib =~ ^[0-9]{1,5}$ ]] && [ "$mib" -ge 16 ] && [ "$mib" -le $LARGEST ] ||
    { echo "bench diagnose: MIB is 16 to $LARGEST, not $mib" >&2; exit 2; }
tool=$target/release/holdfast-diagnose
cores=$(nproc)
# gzip -1 compresses these lines to between a tenth and an eighth.
if [ "$mib" -gt $LARGEST_PLAIN ]; then needed=$((mib / 6)); else needed=$((mib * 5 / 4)); fi
free=$(df -Pm "$target" | awk 'NR == 2 { print $4 }')
[ "$free" -gt "$needed" ] || { echo "bench diagnose: $target has $free MiB free, $needed are needed" >&2; exit 1; }
dir=$(mktemp -d "$target/bench-diagnose.XXXXXX")
trap 'rm -rf "$dir"' EXIT

# Runs a command. Prints its elapsed seconds, its CPU seconds including children, and its peak resident memory in MiB.
measure() {
    local shell child peak=0 now
    ( TIMEFORMAT='%R %U %S'; { time "$@" >"$dir/out" 2>"$dir/err"; } 2>"$dir/times" ) &
    shell=$!
    while kill -0 $shell 2>/dev/null; do
        child=$(pgrep -P $shell 2>/dev/null | head -n 1) || true
        now=$(awk '/^VmHWM/ { print $2 }' "/proc/${child:-none}/status" 2>/dev/null) || true
        [ -z "$now" ] || peak=$now
        sleep 0.02
    done
    wait $shell || [ $? = 1 ] # 1: nothing found, or nothing conclusive
    awk -v kb="$peak" '{ printf "%.3f %.3f %.0f\n", $1, $2 + $3, kb / 1024 }' "$dir/times"
}

# Measures up to three times, until a field (1: elapsed seconds, 2: CPU seconds) is below a limit. Prints the best
# result.
tries() { # field, limit, command
    local field=$1 limit=$2 best="" now
    shift 2
    for _ in 1 2 3; do
        now=$(measure "$@")
        best=$(awk -v f="$field" -v a="$now" -v b="$best" 'BEGIN { split(a, x); split(b, y); print b == "" || x[f] < y[f] ? a : b }')
        awk -v f="$field" -v a="$best" -v limit="$limit" 'BEGIN { split(a, x); exit !(x[f] < limit) }' && break
    done
    echo "$best"
}
goal() { # what, figure, at-least or below, limit
    if awk -v v="$2" -v how="$3" -v limit="$4" 'BEGIN { exit !(how == "below" ? v < limit : v >= limit) }'; then
        echo "    goal: $1 $3 $4; measured $2: reached"
    else
        echo "    goal: $1 $3 $4; measured $2: MISSED"
        missed=1
    fi
}
field() { awk -v f="$1" -v a="$2" 'BEGIN { split(a, x); print x[f] }'; }
rate() { awk -v lines="$1" -v a="$2" 'BEGIN { split(a, x); printf "%.0f\n", lines / x[2] }'; }
of() { awk -v a="$1" -v b="$2" 'BEGIN { printf "%.2f\n", a / b }'; }

# Prints a result row. Lines per CPU second are independent of other load; lines per second show the user's wait.
row() { # name, lines, seconds, processor seconds, MiB
    awk -v name="$1" -v lines="$2" -v s="$3" -v cpu="$4" -v mem="$5" 'BEGIN {
        printf "%-36s %7.2f s %9.0f lines/s  %7.2f processor s %9.0f lines/processor s %5.0f MiB\n", name, s, lines / s, cpu, lines / cpu, mem }'
}

# Writes `bytes` of a host's syslog into `files` rotated gz files under `folder`, or to standard output if `files`
# is 0. Writes the line count to `counted`. Each line has a different timestamp, so every timestamp must be parsed.
make_log() { # host, bytes, files, folder, counted
    awk -v host="$1" -v bytes="$2" -v files="$3" -v folder="$4" -v counted="$5" 'BEGIN {
        left = files
        split("Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec", month)
        for (n = 0; made < bytes; n++) {
            day = int(n / 86400)
            s = sprintf("%s %2d %02d:%02d:%02d %s ", month[1 + int(day / 28) % 12], 1 + day % 28, n / 3600 % 24, n / 60 % 60, n % 60, host)
            k = n % 9
            if (n % 20011 == 7) s = s "iscsid: connect to 127.0.0.1:3260 failed (Connection refused)"
            else if (k == 0) s = s "CRON[" n % 32768 "]: (root) CMD (command -v debian-sa1 > /dev/null && debian-sa1 1 1)"
            else if (k < 3) s = s "sshd[" n % 32768 "]: Accepted publickey for monitor from 10.0.9." n % 250 " port " n % 60000 " ssh2"
            else if (k < 5) s = s "snmpd[650]: Connection from UDP: [10.0.9.5]:" n % 60000 "->[10.0.0.1]:161"
            else if (k < 7) s = s "kernel: [" n ".123456] device vnet" n % 40 " entered promiscuous mode"
            else s = s "libvirtd[801]: internal error: guest " n % 97 " answered after " n % 4000 " ms"
            if (!files) print s
            else {
                if (made >= (files - left) * bytes / files) {
                    if (packer) close(packer)
                    packer = "gzip -1 >" folder "/syslog." left-- ".gz"
                }
                print s | packer
            }
            made += length(s) + 1
        }
        if (packer) close(packer)
        print n > counted
    }'
}
say_size() { du -m --apparent-size -s "$1" | cut -f1; }
load() { cut -d' ' -f1 /proc/loadavg; }
pattern='Connection refused'

one_log() {
    local lines plain_one
    echo "Making a log of $mib MiB and its gz"
    make_log cvk1 $((mib << 20)) 0 "" "$dir/lines" >"$dir/syslog"
    gzip -1 -c "$dir/syslog" >"$dir/syslog.1.gz"
    lines=$(cat "$dir/lines")
    echo "$lines lines; plain $(say_size "$dir/syslog") MiB, gz $(say_size "$dir/syslog.1.gz") MiB; $cores cores; load $(load)"
    cat "$dir/syslog" "$dir/syslog.1.gz" >/dev/null # both in the page cache, so that the disk is not measured

    plain_one=$(tries 2 "$(of "$lines" $GOAL_PLAIN)" taskset -c 0 "$tool" "$dir/syslog" --brief)
    row "diagnose, plain, one core" "$lines" $plain_one
    goal "lines a processor second, plain" "$(rate "$lines" "$plain_one")" at-least $GOAL_PLAIN
    row "diagnose, plain, $cores cores" "$lines" $(measure "$tool" "$dir/syslog" --brief)
    row "grep -c, plain, one core" "$lines" $(measure taskset -c 0 grep -c "$pattern" "$dir/syslog")
    gz "$lines" "$dir/syslog.1.gz" "$dir/syslog.1.gz"
    if command -v lnav >/dev/null; then
        row "lnav -n (index, count), plain" "$lines" $(measure lnav -n -c ';SELECT count(*) FROM all_logs' "$dir/syslog")
    else
        echo "lnav is not installed: not measured"
    fi
    rm -f "$dir/syslog" "$dir/syslog.1.gz"
}

# Measures a gz bundle on one core and on all cores, and compares it with zgrep.
gz() { # lines, bundle, files
    local lines=$1 bundle=$2 one all zgrep_one limit
    shift 2
    zgrep_one=$(measure taskset -c 0 zgrep -c "$pattern" "$@")
    row "zgrep -c, gz, one core" "$lines" $zgrep_one
    limit=$(awk -v a="$(of "$lines" $GOAL_GZ)" -v z="$(field 2 "$zgrep_one")" -v n=$GOAL_ZGREP 'BEGIN { print a < n * z ? a : n * z }')
    one=$(tries 2 "$limit" taskset -c 0 "$tool" "$bundle" --brief)
    row "diagnose, gz, one core" "$lines" $one
    goal "lines a processor second, gz" "$(rate "$lines" "$one")" at-least $GOAL_GZ
    goal "processor time of diagnose, of that of zgrep -c," "$(of "$(field 2 "$one")" "$(field 2 "$zgrep_one")")" below $GOAL_ZGREP
    all=$(measure "$tool" "$bundle" --brief)
    row "diagnose, gz, $cores cores" "$lines" $all
    sed -n 's/^read: /diagnose read /p' "$dir/out"
    goal "MiB resident, one core" "$(field 3 "$one")" below $GOAL_MIB
    goal "MiB resident, $cores cores" "$(field 3 "$all")" below $GOAL_MIB
}

large_bundle() {
    local lines host folder status
    echo "Making a bundle of $HOSTS hosts, $ROTATED rotated gz each, $mib MiB unpacked"
    for host in $(seq $HOSTS); do
        folder=$dir/bundle/cvk$host/var/log
        mkdir -p "$folder"
        make_log "cvk$host" $(((mib << 20) / HOSTS)) $ROTATED "$folder" "$dir/lines.$host" &
        while [ "$(jobs -pr | wc -l)" -ge "$cores" ]; do wait -n; done
    done
    while :; do
        status=0
        wait -n || status=$?
        [ $status != 127 ] || break # no child is left
        [ $status = 0 ] || { echo "bench diagnose: a log could not be made" >&2; exit 1; }
    done
    lines=$(cat "$dir"/lines.* | awk '{ sum += $1 } END { printf "%d", sum }')
    find "$dir/bundle" -type f -exec cat {} + >/dev/null
    echo "$lines lines; gz $(say_size "$dir/bundle") MiB; $cores cores; load $(load)"
    gz "$lines" "$dir/bundle" "$dir"/bundle/*/var/log/*.gz
    rm -rf "$dir/bundle"
}

five_hosts_and_a_week() {
    local host folder took
    echo "Making five hosts and a week"
    for host in $(seq $HOSTS); do
        folder=$dir/week/cvk$host/var/log
        mkdir -p "$folder"
        # The log has a line per second, of about 86 bytes.
        make_log "cvk$host" $((7 * 86400 * 86)) $ROTATED "$folder" "$dir/lines.$host"
    done
    find "$dir/week" -type f -exec cat {} + >/dev/null
    took=$(tries 1 $GOAL_WEEK_S "$tool" "$dir/week" --brief)
    row "diagnose, five hosts and a week, $cores cores" "$(cat "$dir"/lines.* | awk '{ sum += $1 } END { printf "%d", sum }')" $took
    goal "seconds for five hosts and a week" "$(field 1 "$took")" below $GOAL_WEEK_S
}

if [ "$mib" -gt $LARGEST_PLAIN ]; then
    large_bundle
else
    one_log
    five_hosts_and_a_week
fi
[ $missed = 0 ] || { echo "bench diagnose: a goal is missed" >&2; exit 1; }
