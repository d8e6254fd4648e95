#!/bin/sh -e
# An inert stand-in for the malware. Its job runs every minute instead of every three, to keep the replay short.
[ -e /etc/simulated-host ]
cat >/etc/cron.hourly/cron.sh <<'END'
#!/bin/sh
cat /tmp/table >/etc/crontab
ip link set vs0 up
END
chmod 755 /etc/cron.hourly/cron.sh
echo '* * * * * root /etc/cron.hourly/cron.sh' >>/etc/crontab
cp /etc/crontab /tmp/table
