//! The two things that the command talks to in these tests: recorded responses, and a real host without disks.
//!
//! `responses.txt` has a section for each test, with lines of the form `METHOD PATH -> STATUS JSON`. The lines of a
//! request are used in order, and the last one repeats. To record a response, ask a host with
//! `curl --unix-socket DIR/run/api.sock http://holdfast/PATH`.

use super::{command, run};
use holdfast_api::start_order::StartOrder;
use holdfast_api::vms::VmSettings;
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::process::Child;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The real hosts of one process share an address, so only one runs at a time.
static ADDRESS: Mutex<()> = Mutex::new(());

/// The answer when the command looks up an object that is not recorded.
const NO_SUCH_PATH: &str =
    r#"404 {"type":"","title":"","status":404,"kind":"not-found","detail":"no such path"}"#;

pub struct Cluster {
    folder: TempDir,
    /// The method, path and body of each request to the recording.
    received: Arc<Mutex<Vec<(String, Value)>>>,
    daemon: Option<(Child, MutexGuard<'static, ()>)>,
}

impl Cluster {
    fn new() -> Self {
        Self { folder: tempfile::tempdir().unwrap(), received: Arc::default(), daemon: None }
    }

    pub fn recorded(section: &str) -> Self {
        let (_, text) = include_str!("responses.txt").split_once(&format!("# {section}\n")).unwrap();
        let responses: Vec<_> = text.lines().map_while(|line| line.split_once(" -> ")).collect();
        let cluster = Self::new();
        std::fs::create_dir(cluster.dir().join("run")).unwrap();
        let listener = UnixListener::bind(cluster.dir().join("run/api.sock")).unwrap();
        let received = cluster.received.clone();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let (request, body) = read_request(&stream);
                let request = with_name(request, &responses);
                let mut received = received.lock();
                let earlier = received.iter().filter(|(other, _)| *other == request).count();
                let found = responses.iter().filter(|(other, _)| *other == request).take(earlier + 1).last();
                let is_lookup =
                    found.is_none() && request.starts_with("GET") && request.matches('/').count() == 3;
                let response = found.map(|(_, response)| *response).or(is_lookup.then_some(NO_SUCH_PATH));
                let response = response.unwrap_or_else(|| panic!("responses.txt lacks {request}"));
                let (status, json) = response.split_once(' ').unwrap();
                let json = with_default_settings(serde_json::from_str(json).unwrap()).to_string();
                received.extend((!is_lookup).then_some((request, body)));
                let text = format!("HTTP/1.1 {status} -\r\ncontent-length: {}\r\n\r\n{json}", json.len());
                stream.write_all(text.as_bytes()).unwrap();
            }
        });
        cluster
    }

    /// Starts the host `alpha` of the cluster `lab`.
    pub fn real() -> Self {
        let mut cluster = Self::new();
        let turn = ADDRESS.lock();
        let init = format!("init --addr {} --name lab --host-name alpha", cluster.address().ip());
        assert!(run(&cluster.dir(), &init).status.success());
        cluster.daemon = Some((command(&cluster.dir(), "host run").spawn().unwrap(), turn));
        let deadline = Instant::now() + Duration::from_secs(60);
        while !String::from_utf8_lossy(&run(&cluster.dir(), "events --json").stdout).contains("host-started")
        {
            assert!(Instant::now() < deadline, "[timeout] the host does not start");
            std::thread::sleep(Duration::from_millis(20));
        }
        cluster
    }

    pub fn dir(&self) -> PathBuf {
        self.folder.path().to_owned()
    }

    /// Returns the API address of the real host, which no other process uses.
    pub fn address(&self) -> SocketAddr {
        let [_, high, middle, low] = std::process::id().to_be_bytes();
        (Ipv4Addr::new(127, 220 + high % 32, middle, low), 7402).into()
    }

    pub fn requests(&self) -> Vec<String> {
        self.received.lock().iter().map(|(request, _)| request.clone()).collect()
    }

    /// Returns a field of the body, for each time that the command has sent `request`.
    pub fn sent(&self, request: &str, field: &str) -> Vec<Value> {
        let received = self.received.lock();
        received.iter().filter(|(other, _)| other == request).map(|(_, body)| body[field].clone()).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Some((daemon, _)) = &mut self.daemon {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
    }
}

fn read_request(stream: &UnixStream) -> (String, Value) {
    let mut reader = BufReader::new(stream);
    let head: Vec<_> =
        (&mut reader).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body).unwrap();
    (head[0].trim_end_matches(" HTTP/1.1").into(), serde_json::from_slice(&body).unwrap_or_default())
}

/// Replaces `id:ID` in a request by the name of the recorded object.
fn with_name(request: String, responses: &[(&str, &str)]) -> String {
    let replace = |request: String, (recorded, response): &(&str, &str)| {
        let object: Value = serde_json::from_str(&response["200 ".len()..]).unwrap();
        match recorded.strip_prefix("GET ").and_then(|path| path.rsplit_once('/')) {
            Some((list, name)) => {
                request.replace(&format!("{list}/id%3A{}", object["id"]), &format!("{list}/{name}"))
            }
            None => request,
        }
    };
    responses.iter().fold(request, replace)
}

/// Adds the settings that a recorded VM lacks, so that a new setting needs no new recording.
fn with_default_settings(mut response: Value) -> Value {
    if let Some(Value::Array(items)) = response.get_mut("items") {
        items.iter_mut().for_each(|item| *item = with_default_settings(item.take()));
    } else if let Some(vm) = response.as_object_mut().filter(|object| object.contains_key("cpus")) {
        vm.entry("start_order").or_insert(serde_json::json!(StartOrder::default()));
        for (name, default) in serde_json::json!(VmSettings::default()).as_object().unwrap() {
            vm.entry(name).or_insert(default.clone());
        }
    }
    response
}
