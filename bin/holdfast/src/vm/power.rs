//! `holdfast vm start`, `vm shutdown`, `vm stop` and `vm restart`, for one VM or many.

use super::{print_state, until_running};
use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::Args;
use holdfast_api::vms::{ACT_ON_VMS, ActOnVms, Vm, VmAction, VmState, action_endpoint};
use holdfast_api::{ApiError, ErrorKind};

/// The virtual machines to which a power command applies.
#[derive(Args)]
pub struct Selection {
    /// Names of the virtual machines
    #[arg(value_name = "NAME", value_parser = value::name, required_unless_present = "tags")]
    names: Vec<String>,
    /// Select the virtual machines that have one of these tags
    #[arg(long, visible_alias = "tag", value_name = "TAG,...", value_delimiter = ',')]
    tags: Vec<String>,
}

impl Selection {
    pub(super) fn run(self, context: &Context, action: VmAction) -> Result<(), Failure> {
        let Self { names, tags } = self;
        if let ([name], []) = (&names[..], &tags[..]) {
            return act(context, name, action);
        }
        let all = context.send(&ACT_ON_VMS, (), &ActOnVms { action, names, tags })?.items;
        if context.json() { output::json(&all) } else { print_states(&all) }
    }
}

/// Acts on one VM. After a start or a restart, waits a while for it to run.
pub(super) fn act(context: &Context, name: &str, action: VmAction) -> Result<(), Failure> {
    let mut vm = context.ask(action_endpoint(action), name)?;
    if matches!(action, VmAction::Start | VmAction::Restart) {
        vm = context.block_on(async { Ok(until_running(&context.client()?, name).await?) })?;
    }
    if vm.state == VmState::Restarting {
        let what = format!(
            "the guest of {name} has not shut down yet; the cluster completes the restart when it does"
        );
        let hint = format!(
            "`holdfast vm start {name}` cancels the restart, and `holdfast vm stop {name}` cuts the power"
        );
        return Err(ApiError::new(ErrorKind::Unknown, what).hint(hint).into());
    }
    if context.json() { output::json(&vm) } else { print_states(&[vm]) }
}

fn print_states(all: &[Vm]) -> Result<(), Failure> {
    all.iter().try_for_each(|vm| print_state(vm, false))?;
    if all.iter().any(|vm| vm.state == VmState::Restarting) {
        output::line(
            "The cluster completes the restart by itself. A guest that ignores the request keeps running.\n\
             Then `holdfast vm start NAME` cancels the restart, and `holdfast vm stop NAME` cuts the power.",
        )?;
    }
    Ok(())
}
