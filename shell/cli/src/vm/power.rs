//! `holdfast vm start`, `vm shutdown`, `vm stop` and `vm restart`, for one VM or many.

use super::{POLL_INTERVAL, START_TIMEOUT, print_state, until_running};
use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::Args;
use holdfast_alarm::Code;
use holdfast_api::vms::{
    ACT_ON_VMS, ActOnVms, SelectedVms, VM, Vm, VmAction, VmAfterAction, VmState, action_endpoint,
};
use holdfast_api::{ApiError, ErrorKind};
use tokio::time::{Instant, sleep};

/// The virtual machines to which a power command applies.
#[derive(Args)]
pub struct Selection {
    /// Names of the virtual machines
    #[arg(value_name = "NAME", value_parser = value::object, required_unless_present = "tags")]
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
        let names = context.block_on(pin(context, names.iter()))?;
        let SelectedVms { items: mut all, warnings } =
            context.send(&ACT_ON_VMS, (), &ActOnVms { action, names, tags })?;
        output::warnings(&warnings)?;
        if action == VmAction::Stop {
            until_off(context, &mut all)?;
        }
        if context.json() { output::json(&all) } else { print_states(&all) }
    }
}

/// Pins VMs, and returns the texts that name them in a request.
async fn pin(context: &Context, names: impl Iterator<Item = &String>) -> Result<Vec<String>, Failure> {
    let client = context.client()?;
    let mut references = Vec::new();
    for name in names {
        references.push(client.reference(&VM, name).await?);
    }
    Ok(references)
}

/// Acts on one VM. After a start or a restart, waits a while for it to run.
pub(super) fn act(context: &Context, name: &str, action: VmAction) -> Result<(), Failure> {
    let VmAfterAction { mut vm, warnings } = context.ask(action_endpoint(action), name)?;
    output::warnings(&warnings)?;
    if matches!(action, VmAction::Start | VmAction::Restart) && vm.state != VmState::Running {
        vm = context.block_on(async { Ok(until_running(&context.client()?, name).await?) })?;
    }
    if action == VmAction::Stop {
        until_off(context, std::slice::from_mut(&mut vm))?;
    }
    if vm.state == VmState::Restarting {
        let what = format!(
            "the guest of {name} has not shut down yet; the cluster completes the restart when it does"
        );
        return Err(ApiError::new(ErrorKind::Unknown, what).hint(restart_advice(name)).into());
    }
    if context.json() { output::json(&vm) } else { print_states(&[vm]) }
}

/// Waits until the hosts have ended the processes of stopped VMs, and updates their states.
fn until_off(context: &Context, all: &mut [Vm]) -> Result<(), Failure> {
    context.block_on(async {
        let client = context.client()?;
        let deadline = Instant::now() + START_TIMEOUT;
        let may_run =
            |vm: &Vm| matches!(vm.state, VmState::ShuttingDown | VmState::Frozen | VmState::Unknown);

        // The VMs of a tag are not pinned yet, and the wait for one of them may be long.
        pin(context, all.iter().filter(|vm| may_run(vm)).map(|vm| &vm.name)).await?;
        for vm in all.iter_mut().filter(|vm| may_run(vm)) {
            loop {
                *vm = client.ask(&VM, vm.name.as_str()).await?;
                if !may_run(vm) {
                    break;
                }

                if Instant::now() >= deadline {
                    let why = vm.reason.as_deref().unwrap_or("its host has not ended it yet");
                    let what = format!("virtual machine {} may still run: {why}", vm.name);
                    let hint = "the cluster keeps the request; `holdfast vm ls` shows when the VM is off";
                    return Err(ApiError::new(ErrorKind::Unknown, what).hint(hint).into());
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    })
}

fn restart_advice(name: &str) -> String {
    Code::VmRestartWaiting.entry().advice.replace("VM", name)
}

fn print_states(all: &[Vm]) -> Result<(), Failure> {
    all.iter().try_for_each(|vm| print_state(vm, false))?;
    if all.iter().any(|vm| vm.state == VmState::Restarting) {
        output::line(
            "The cluster completes the restart by itself. A guest that ignores the request keeps running.",
        )?;
        output::line(&format!("Then {}.", restart_advice("NAME")))?;
    }
    Ok(())
}
