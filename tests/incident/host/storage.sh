#!/bin/sh -e
# A stand-in for the old storage software, which rewrote the crontab in place. It pauses halfway, until another writer
# has shortened the file. Its next write then leaves a hole.
[ -e /etc/simulated-host ]
table=$(cat /etc/crontab)
exec 3<>/etc/crontab
printf '%s\n%-117s\n' "$table" '# Begin of the jobs of the storage' >&3
until [ "$(cat /etc/crontab)" = "$table" ]; do sleep 0.2; done
echo '# End of the jobs of the storage' >&3
