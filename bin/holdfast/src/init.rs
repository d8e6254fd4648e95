//! `holdfast init`.

use super::failures::setup_failed;
use holdfast_api::joining::{InitReport, Token};
use holdfast_api::local::Ports;
use holdfast_api::token::JOIN_TOKEN_HOURS;
use holdfast_cli::failure::Failure;
use holdfast_cli::global::Context;
use holdfast_cli::init::{Init, SetupArguments};
use holdfast_cli::start_advice::start_advice;
use holdfast_cli::{output, value};
use holdfast_daemon::setup::{self, SetupOptions};
use std::net::IpAddr;

pub fn run(command: Init, context: &Context) -> Result<(), Failure> {
    let options = options(&command.setup, context)?;

    let bar = output::progress(0, context.json());
    bar.set_message("reserving disk space");
    let done = setup::init(&options, &command.name, &mut |done, total| {
        bar.set_length(total);
        bar.set_position(done);
    });
    bar.finish_and_clear();
    let done = done.map_err(setup_failed)?;

    let dir = options.dir.display().to_string();
    let join = holdfast_api::joining::join_command(&done.token.to_string());
    if context.json() {
        let id = holdfast_host::callers::token_id(&done.token.secret.hash());
        let token =
            Token { id, token: done.token.to_string(), expires_ms: done.token_expires_ms, command: join };
        return output::json(&InitReport {
            cluster: done.cluster.to_string(),
            name: command.name,
            dir,
            token,
        });
    }

    output::line(&format!(
        "Cluster {} is created; this host is {}.\n\n\
         {}\n\n\
         Then run this on the next host (valid once, for {JOIN_TOKEN_HOURS} hours; \
         `holdfast join-token create` prints another):\n  \
         {join}",
        command.name,
        options.name,
        start_advice(context)
    ))
}

/// Converts the arguments into the daemon's setup options.
pub fn options(arguments: &SetupArguments, context: &Context) -> Result<SetupOptions, Failure> {
    Ok(SetupOptions {
        is_for_unit: context.is_for_unit(),
        dir: context.local_dir()?.to_owned(),
        address: arguments.addr,
        management_address: arguments.management_addr,
        name: arguments.host_name.clone().unwrap_or_else(|| default_name(arguments.addr)),
        ports: Ports::default(),
        disks: arguments.disk.clone(),
        wipe: arguments.wipe_disk,
    })
}

/// Returns the default name of this host: its hostname, reduced to the allowed characters. For an IPv4 loopback
/// address, derives the name from the address instead, because several daemons may share one machine.
fn default_name(address: IpAddr) -> String {
    if let (true, IpAddr::V4(v4)) = (address.is_loopback(), address) {
        return format!("host-{}", v4.octets()[3]);
    }
    let uname = rustix::system::uname();
    let host = uname.nodename().to_string_lossy().to_lowercase();
    let host: String = host.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '-').take(63).collect();
    match value::name(&host) {
        Ok(name) => name,
        Err(_) => "host".to_owned(),
    }
}
