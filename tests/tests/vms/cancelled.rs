//! A cancelled image download stops, and never writes into a later image with the same name. While it runs, it
//! is the only writer of its volume, and reveals no secret of its URL.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::nbd::{Client, is_refusal};
use holdfast_tests::process::{ChildGuard, binary};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{fail_run, until, wait_for};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};

const HALF: usize = 1 << 20;
const SECRET: &str = "open-sesame";

/// An `image add` whose web server has sent half of the image.
struct Download {
    command: ChildGuard,
    task: String,
    /// The URL without its password and signature.
    url: String,
    file: PathBuf,
    connections: Receiver<TcpStream>,
}

impl Download {
    fn start(cluster: &Cluster, first_half: u8) -> Download {
        let listener = TcpListener::bind((cluster.address(1), 0)).expect("a port is free");
        let url = format!("http://{}/disk.raw", listener.local_addr().expect("it listens"));

        let (held, connections) = channel();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", 2 * HALF);
                // Ignore write errors, because a client that only probes the image format disconnects early.
                let _ = stream.write_all(&[head.into_bytes(), vec![first_half; HALF]].concat());
                let _ = held.send(stream);
            }
        });

        let signed = format!("{}?signature={SECRET}", url.replace("//", &format!("//me:{SECRET}@")));
        let command = ChildGuard::spawn_quiet(
            Command::new(binary()).args(["image", "add", "x", &signed, "--dir"]).arg(cluster.dir(1)),
        );

        let task = wait_for("the task", LIMIT, || {
            let tasks = cluster.json(1, &["task", "ls"]);
            Some(tasks.as_array()?.iter().find(|task| task.to_string().contains(&url))?["id"].to_string())
        });
        let file = cluster.dir(1).join(format!("vms/task-{task}.part"));
        until("the download has begun", LIMIT, || file.exists());
        Download { command, task, url, file, connections }
    }

    /// Sends the second half of the image, filled with `second_half`, to any client that is still connected.
    /// Returns whether `image add` succeeded.
    fn finish(mut self, second_half: u8) -> bool {
        until("the temporary file is removed", LIMIT, || {
            self.connections.try_iter().for_each(|mut stream| _ = stream.write_all(&vec![second_half; HALF]));
            !self.file.exists()
        });
        self.command.0.wait().expect("it is our child").success()
    }
}

/// Returns the command line of the daemon's curl, if one is running.
fn curl_of(cluster: &Cluster) -> Option<String> {
    holdfast_tests::run("pgrep", &["-a", "-P", &cluster.pid(1).to_string(), "curl"]).ok()
}

#[test]
fn a_cancelled_download_does_not_write_into_the_next_image_with_its_name() {
    let cluster = Cluster::start(1);
    let cancelled = Download::start(&cluster, 0xaa);
    cluster.cli(1, &["task", "cancel", &cancelled.task]);
    let next = Download::start(&cluster, 0xbb);
    assert!(!cancelled.finish(0xaa));
    // End the new image with zeros. The import skips zeros, so it cannot overwrite and hide anything that the
    // cancelled download wrote there.
    assert!(next.finish(0));
    let mut image = Client::connect(cluster.address(1), "image-x", LIMIT).expect("the export opens");
    if image.read(0, 2 * HALF).expect("a read") != [vec![0xbb; HALF], vec![0; HALF]].concat() {
        fail_run("the image holds data of the cancelled download");
    }
}

#[test]
fn cancelling_a_task_ends_its_download_and_removes_its_file() {
    let cluster = Cluster::start(1);
    let download = Download::start(&cluster, 0xaa);
    let is_downloading = || curl_of(&cluster).is_some();
    assert!(is_downloading());
    cluster.cli(1, &["task", "cancel", &download.task]);
    assert_eq!(cluster.json(1, &["task", "show", &download.task])["cancelled"], true);
    until("curl has ended and its file is gone", LIMIT, || !is_downloading() && !download.file.exists());
}

#[test]
fn no_other_client_can_write_into_an_unfinished_image() {
    let cluster = Cluster::start(1);
    let download = Download::start(&cluster, 0xaa);
    let mut other = Client::connect(cluster.address(1), "image-x", LIMIT).expect("the export opens");
    assert!(other.write(HALF as u64, &[0xbb; 4096]).is_err_and(|error| is_refusal(&error)));
    assert!(download.finish(0));
    assert_eq!(other.read(HALF as u64, 4096).expect("a read"), [0; 4096]);
}

#[test]
fn the_secrets_in_an_images_url_appear_in_no_list_log_or_command_line() {
    let cluster = Cluster::start(1);
    let download = Download::start(&cluster, 0xaa);
    let url = download.url.clone();
    let mut shown = curl_of(&cluster).expect("curl is running");
    assert!(download.finish(0));
    for list in [&["image", "ls"][..], &["task", "ls"], &["events"]] {
        let list = cluster.json(1, list).to_string();
        assert!(list.contains(&url), "{list}");
        shown += &list;
    }
    shown += &std::fs::read_to_string(cluster.log(1)).expect("the daemon's log");
    assert!(!shown.contains(SECRET), "{shown}");
}
