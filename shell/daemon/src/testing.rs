//! A real host without disks, in the process of a test. It runs until the process ends.

use crate::setup::{self, SetupOptions};
use holdfast_api::Client;
use holdfast_api::hosts::HOST;
use holdfast_api::joining::CREATE_TOKEN;
use holdfast_api::local::Ports;
use holdfast_api::token::{AdminToken, JoinToken};
use holdfast_host::config::{DataDir, RunOptions};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Each process has an address of its own, and each of its hosts has ten ports.
static NEXT_PORT: AtomicU16 = AtomicU16::new(7400);

pub struct TestHost {
    pub folder: TempDir,
    pub dir: DataDir,
    pub address: SocketAddr,
    pub admin_token: AdminToken,
}

impl TestHost {
    /// Starts the host `first` of the cluster `lab`.
    ///
    /// The daemon runs on a thread of this process, and has no disks. Returns once it has registered its start.
    pub async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();

        // Each test host gets ten ports of its own, and the process ID gives each test process its own loopback address.
        let first_port = NEXT_PORT.fetch_add(10, Ordering::Relaxed);
        let dir = DataDir::new(folder.path().join("first"));
        let [_, high, middle, low] = std::process::id().to_be_bytes();

        let options = SetupOptions {
            management_address: None,
            dir: dir.path().into(),
            address: [127, 220 + high % 32, middle, low].into(),
            name: "first".into(),
            ports: Ports {
                host: first_port,
                api: first_port + 2,
                metrics: first_port + 3,
                iscsi: first_port + 4,
                nbd: first_port + 5,
            },
            disks: Vec::new(),
            wipe: false,
            is_for_unit: false,
        };
        let address = setup::init(&options, "lab", &mut |_, _| {}).unwrap().token.address;

        let options = RunOptions {
            is_demo: true,
            guard_socket: options.dir.join("guard.sock"),
            dir: options.dir,
            replace_after: Duration::from_secs(600),
            evacuate_after: Duration::ZERO,
            localize_after: Duration::ZERO,
            scrub_every: Duration::ZERO,
        };
        std::thread::spawn(move || crate::run(&options).expect("the host runs"));

        let host = Self { folder, admin_token: dir.load_admin_token().unwrap(), dir, address };
        until(async || host.tls().ask(&HOST, "first").await.is_ok_and(|it| it.host.incarnation > 0)).await;
        host
    }

    pub fn unix(&self) -> Client {
        Client::unix(&self.dir.api_socket())
    }

    pub fn tls(&self) -> Client {
        Client::tls(self.address, self.admin_token)
    }

    pub async fn join_token(&self) -> JoinToken {
        self.tls().ask(&CREATE_TOKEN, ()).await.unwrap().token.parse().unwrap()
    }
}

pub async fn until(is_reached: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !is_reached().await {
        assert!(Instant::now() < deadline, "[timeout] the host does not reach the state");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
