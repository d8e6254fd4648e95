//! `holdfast vm screen`: forwards a local port to the VNC screen of a VM.

use crate::failure::Failure;
use crate::output;
use holdfast_api::Client;
use holdfast_api::vms::VM_SCREEN;
use holdfast_net::LocalUsers;
use std::io;
use std::net::Ipv4Addr;
use tokio::io::copy_bidirectional;
use tokio::net::TcpListener;

/// Port of VNC display `:0`. The following ports are `:1`, `:2` and so on.
const FIRST_PORT: u16 = 5900;
const PORTS: u16 = 100;

/// Forwards VNC connections to the VM until the command is interrupted. Listens only on the loopback address,
/// and admits only root and the account that gave the command, with or without sudo.
pub(super) async fn show(client: &Client, name: &str, port: Option<u16>) -> Result<(), Failure> {
    // Fail early if the screen is unavailable, before the user starts a viewer.
    drop(client.socket(&VM_SCREEN, name).await?);
    let listener = listen(port).await.map_err(Failure::Port)?;
    let address = listener.local_addr().map_err(Failure::Port)?;
    output::line(&format!("The screen of {name} is at {address} for a VNC viewer, until Ctrl-C."))?;
    let users = LocalUsers::resolve(std::env::var("SUDO_UID").ok().as_slice());
    loop {
        let (mut viewer, _) = listener.accept().await.map_err(Failure::Port)?;
        if let Err(refusal) = users.check(&viewer) {
            output::line(&format!("Refused a viewer: {refusal}."))?;
            continue;
        }
        let mut screen = client.socket(&VM_SCREEN, name).await?;
        tokio::spawn(async move {
            // Ignore the result, because the viewer or the VM may disconnect at any time.
            let _ = copy_bidirectional(&mut viewer, &mut screen).await;
        });
    }
}

async fn listen(port: Option<u16>) -> io::Result<TcpListener> {
    let on = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    if let Some(port) = port {
        return on(port).await;
    }
    for port in FIRST_PORT..FIRST_PORT + PORTS {
        if let Ok(listener) = on(port).await {
            return Ok(listener);
        }
    }
    on(0).await
}
