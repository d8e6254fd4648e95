//! Proxies serial consoles and VNC screens between the host that serves the API request and the host that
//! runs the VM.

use super::{LocalVms, remote};
use holdfast_api::console::Console;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, ObjectType, VmRun};
use holdfast_host::Shared;
use holdfast_net::{HostStream, Purpose};
use holdfast_qemu::Process;
use holdfast_types::ProcessId;
use std::io;
use tokio::io::AsyncReadExt;

/// Opens the serial console or screen of a local or remote VM process.
pub async fn open(
    shared: &Shared,
    vms: &LocalVms,
    map: &ClusterMap,
    run: VmRun,
    which: Purpose,
) -> Result<Console, ApiError> {
    let unreachable = |what: String| {
        ApiError::new(ErrorKind::Unreachable, what)
            .hint("try again in a moment: the VM may still be starting")
    };
    if run.host == shared.host {
        let process = vms.process(run.process);
        let process = process.ok_or_else(|| unreachable("the VM has no process yet".into()))?;
        let console = open_local(&process, which).await;
        return console.map_err(|e| unreachable(format!("the {which} does not answer: {e}")));
    }
    let address = map.hosts.get(&run.host).and_then(|n| n.address.parse().ok());
    let address = address.ok_or_else(|| ApiError::not_found(ObjectType::Host, &run.host.to_string()))?;
    let reached = remote::connect(shared, (run.host, address), which, run.process).await;
    let stream = reached.map_err(|e| unreachable(e.to_string()))?;
    Ok(Box::new(stream.ok_or_else(|| {
        unreachable(format!("the VM's {which} is not available on {}", map.host_name(run.host)))
    })?))
}

async fn open_local(process: &Process, which: Purpose) -> io::Result<Console> {
    Ok(match which {
        Purpose::Screen => Box::new(process.vnc().await?),
        _ => Box::new(process.console().await?),
    })
}

/// Serves a console or a screen to another host.
pub async fn serve(vms: &LocalVms, mut stream: HostStream, which: Purpose) {
    let Ok(process) = stream.read_u64().await else { return };
    let Some(process) = vms.process(ProcessId(process)) else { return };
    let Ok(console) = open_local(&process, which).await else { return };
    remote::proxy(stream, console).await;
}
