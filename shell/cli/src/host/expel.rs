//! `holdfast host expel`.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::Args;
use holdfast_api::hosts::{DeclareLost, EXPEL_HOST, Expulsion};

/// The arguments of `holdfast host expel`.
#[derive(Args)]
pub struct Expel {
    /// Host ID or name
    name: String,
    /// Proceed even if this host may hold the only copy of acknowledged writes
    #[arg(long)]
    accept_loss: bool,
    /// Show what would happen, without changing anything
    #[arg(long)]
    dry_run: bool,
}

impl Expel {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let request = DeclareLost { accept_loss: self.accept_loss };
        let plan = context.dry_run(true).send(&EXPEL_HOST, &self.name, &request)?;
        if self.dry_run {
            let said =
                format!("Host {name} would be expelled permanently.\n{}", effects(&plan), name = plan.name);
            return output::done(context.json(), &plan, &format!("{said}Nothing was changed."));
        }
        let done = context.about(&plan.name, &effects(&plan)).send(&EXPEL_HOST, &self.name, &request)?;
        let said =
            format!("Host {name} is expelled.\n{}\n{}", effects(&done), next_steps(&done), name = done.name);
        output::done(context.json(), &done, &said)
    }
}

fn effects(of: &Expulsion) -> String {
    let mut text = String::from(
        "The admin token is replaced. Join tokens, sessions and all passwords of users end. Login providers are turned off.\n",
    );
    for (heading, names) in [
        ("Named tokens that end", &of.revoked_tokens),
        (
            "VMs that restart elsewhere, if there is capacity (those with --no-ha after `holdfast host confirm-off`)",
            &of.vms,
        ),
        ("Volumes that may LOSE acknowledged writes", &of.lost_volumes),
        ("Volumes whose I/O waits for another copy", &of.waiting_volumes),
        ("Hosts that have not confirmed it (check `holdfast host ls` there)", &of.unconfirmed_hosts),
    ] {
        if !names.is_empty() {
            text += &format!("{heading}: {}\n", output::printable(&names.join(", ")));
        }
    }
    if of.needs_host {
        text += "Some copies cannot be rebuilt until you add a host.\n";
    }
    text
}

fn next_steps(Expulsion { name, .. }: &Expulsion) -> String {
    format!(
        "Next (\"After a break-in\" in the manual):
  1. Disconnect {name} from all networks. Its old guests may still run.
  2. Run `holdfast trust reset` on a host that you trust. Until then, {name} can pose as a member to clients.
  3. Reinstall the host, and join it again.
  4. Once the copies are rebuilt, run `holdfast host rm` for the entry that `holdfast host ls` shows as expelled."
    )
}
