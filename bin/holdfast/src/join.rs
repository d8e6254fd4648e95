//! `holdfast join`.

use super::failures::setup_failed;
use holdfast_api::joining::JoinReport;
use holdfast_cli::failure::Failure;
use holdfast_cli::global::Context;
use holdfast_cli::join::Join;
use holdfast_cli::output;
use holdfast_cli::start_advice::start_advice;
use holdfast_daemon::setup;

pub fn run(command: Join, context: &Context) -> Result<(), Failure> {
    let options = super::init::options(&command.setup, context)?;
    let token = command.token.read()?;

    let bar = output::progress(0, context.json());
    bar.set_message("reserving disk space");
    let done = context.block_on(async {
        let mut show_progress = |done, total| {
            bar.set_length(total);
            bar.set_position(done);
        };
        setup::join(&options, &token, command.tie_breaker, &mut show_progress).await.map_err(setup_failed)
    });
    bar.finish_and_clear();
    let done = done?;

    let dir = options.dir.display().to_string();
    if context.json() {
        let cluster = done.cluster.to_string();
        let name = done.cluster_name;
        return output::json(&JoinReport { cluster, name, host: done.host.0, dir });
    }

    let role = if command.tie_breaker { ", a tie-breaker" } else { "" };
    let outgrown = match done.outgrown_volumes {
        0 => String::new(),
        count => format!(
            "\nNew volumes now get more copies. Existing volumes that keep fewer: {count}. `holdfast volume ls` \
             lists them; raise them with `holdfast vm set` or `holdfast volume set` and --copies."
        ),
    };
    let domain = match done.needs_domain {
        true => format!(
            "\nIt gets no copies until it has a failure domain: run `holdfast host set {} --failure-domain NAME`.",
            options.name
        ),
        false => String::new(),
    };
    output::line(&format!(
        "This host has joined cluster {} as {}{role}.{outgrown}{domain}\n\n{}",
        done.cluster_name,
        options.name,
        start_advice(context)
    ))
}
