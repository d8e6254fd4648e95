//! Tests of `holdfast guard` with real cron, dpkg, systemd and file systems, in trees and namespaces of their own.

mod administration;
mod approvals;
mod cluster;
mod exposure;
mod incident;
mod inputs;
mod kernel;
mod packages;
mod processes;
mod quarantine;
mod restore;
mod watch;
mod witnesses;

const CRONTAB: &str = "/etc/crontab";
const FOREIGN_LINE: &str = "*/3 * * * * root /etc/cron.hourly/cron.sh\n";
