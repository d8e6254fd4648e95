//! Receivers for notifications: a third-party mail server with a Maildir, and a web server that records POST
//! requests.

use crate::process::ChildGuard;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

/// A mail server (aiosmtpd) that accepts every message.
pub struct MailServer {
    folder: PathBuf,
    address: String,
    _server: ChildGuard,
}

impl MailServer {
    /// Starts a server on `ip` that stores messages under `folder`.
    pub fn start(ip: &str, folder: &Path) -> Self {
        let address = format!("{ip}:{}", free_port(ip));
        let folder = folder.join("mail");
        let mut program = Command::new("/usr/bin/aiosmtpd");
        program.args(["-n", "-l", &address, "-c", "aiosmtpd.handlers.Mailbox"]).arg(&folder);
        let server = ChildGuard::spawn_quiet(&mut program);
        crate::until("the mail server listens", crate::wait::LIMIT, || TcpStream::connect(&address).is_ok());
        Self { folder, address, _server: server }
    }
    /// Returns the server's `smtp://` URL.
    pub fn url(&self) -> String {
        format!("smtp://{}", self.address)
    }
    /// Returns the received messages in order of arrival.
    pub fn messages(&self) -> Vec<String> {
        let Ok(files) = std::fs::read_dir(self.folder.join("new")) else { return Vec::new() };
        let mut paths: Vec<PathBuf> = files.flatten().map(|file| file.path()).collect();
        paths.sort_by_key(|path| std::fs::metadata(path).and_then(|m| m.modified()).ok());
        paths.iter().filter_map(|path| std::fs::read_to_string(path).ok()).collect()
    }
    /// Returns the subjects of the received messages in order of arrival.
    pub fn subjects(&self) -> Vec<String> {
        let subject = |letter: &String| {
            letter.lines().find_map(|line| line.strip_prefix("Subject: ")).unwrap_or_default().to_owned()
        };
        self.messages().iter().map(subject).collect()
    }
}

fn free_port(ip: &str) -> u16 {
    let listener = TcpListener::bind((ip, 0)).expect("the address is ours");
    listener.local_addr().expect("it listens").port()
}

/// A web server that records every POST request, and accepts it unless it was given another answer.
pub struct WebServer {
    address: String,
    answer: Arc<Mutex<String>>,
    posts: Arc<Mutex<Vec<Post>>>,
}

/// A received POST request.
#[derive(Clone, Debug)]
pub struct Post {
    pub path: String,
    /// The request headers, in lower case.
    pub head: String,
    pub body: String,
}

impl WebServer {
    /// Starts a server on `ip`, which may include a namespace as returned by [`crate::namespaces::loopback`].
    pub fn start(ip: &str) -> Self {
        let posts = Arc::<Mutex<Vec<Post>>>::default();
        let kept = posts.clone();
        let answer = Arc::new(Mutex::new(response("200 OK", "")));
        let given = answer.clone();
        let ip = ip.to_owned();
        let (tell, told) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let listener =
                TcpListener::bind((crate::namespaces::enter(&ip), 0)).expect("the address is ours");
            tell.send(listener.local_addr().expect("it listens").to_string()).expect("somebody waits for it");
            for stream in listener.incoming().flatten() {
                let Some(post) = receive_post(&stream) else { continue };
                kept.lock().expect("nobody panics with it").push(post);
                // The client may be gone; ignore the error.
                let _ = (&stream).write_all(given.lock().expect("nobody panics with it").as_bytes());
            }
        });
        Self { address: told.recv().expect("it listens"), answer, posts }
    }
    /// Sets the answer to further requests. `head` is the status, and perhaps headers.
    pub fn answer(&self, head: &str, body: &str) {
        *self.answer.lock().expect("nobody panics with it") = response(head, body);
    }
    /// Forgets the received requests, such as the test message for a new target.
    pub fn clear(&self) {
        self.posts.lock().expect("nobody panics with it").clear();
    }
    /// Returns the server's `http://` URL.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }
    /// Returns the received requests in order of arrival.
    pub fn posts(&self) -> Vec<Post> {
        self.posts.lock().expect("nobody panics with it").clone()
    }
}

fn response(head: &str, body: &str) -> String {
    format!("HTTP/1.1 {head}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len())
}

fn receive_post(stream: &TcpStream) -> Option<Post> {
    let mut reader = BufReader::new(stream);
    let mut first = String::new();
    let mut head = String::new();
    reader.read_line(&mut first).ok()?;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok()?;
        if line.trim().is_empty() {
            break;
        }
        head += &line.to_ascii_lowercase();
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.trim().parse().ok())?;
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    let path = first.split(' ').nth(1)?.to_owned();
    Some(Post { path, head, body: String::from_utf8(body).ok()? })
}
